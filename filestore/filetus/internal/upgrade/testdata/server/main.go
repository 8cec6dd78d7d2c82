// This program is compiled against a release. It serves uploads into the store that its argument
// describes, prints its URL, and exits when its standard input closes.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/dirstore"
	"github.com/nines-go/nines/filestore/filetus"
	"github.com/nines-go/nines/filestore/s3store"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func openStore(ctx context.Context) *filestore.Store {
	var storage struct{ Dir, Endpoint, Bucket, AccessKey, SecretKey string }
	must(0, json.Unmarshal([]byte(os.Args[1]), &storage))
	if storage.Dir != "" {
		return must(dirstore.Open(ctx, dirstore.Config{Dir: storage.Dir}))
	}
	return must(s3store.Open(ctx, s3store.Config{
		Endpoint: storage.Endpoint, Bucket: storage.Bucket, NoTLS: true, PathStyle: true,
		AccessKey: storage.AccessKey, SecretKey: storage.SecretKey,
	}))
}

func main() {
	var partSize int64 = 4
	if len(os.Args) > 2 { // A second argument selects the default.
		partSize = 0
	}
	handler := must(filetus.New(filetus.Config{
		Store: openStore(context.Background()), BaseURL: "/files/", MaxSize: 1 << 30, PartSize: partSize,
		OnCreate: func(_ *http.Request, u *filetus.Upload) error {
			u.Key, u.Metadata = "done/"+u.ClientMetadata["key"], map[string]string{"owner": "änn"}
			return nil
		},
		OnComplete: func(_ context.Context, u filetus.Upload) error {
			switch u.Key {
			case "done/unannounced", "done/undecided":
				return errors.New("the test makes this hook fail")
			case "done/rejected":
				return filetus.Reject(http.StatusUnprocessableEntity, "the test rejects this file")
			}
			return nil
		},
	}))
	fmt.Println(httptest.NewServer(handler).URL)
	must(io.Copy(io.Discard, os.Stdin))
}
