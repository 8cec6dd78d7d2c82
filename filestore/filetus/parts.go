package filetus

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding"
	"hash"
	"io"
	"net/http"
	"slices"

	"github.com/nines-go/nines/filestore"
)

const (
	maxParts     = 250_000    // limits the memory for their names
	previousPart = "previous" // metadata name
)

// receive stores src as parts, and saves the progress after each. tusd reports a broken connection
// as io.EOF, so the bytes before it are kept.
func (u *upload) receive(ctx context.Context, src io.Reader) error {
	sum, err := u.hash()
	if err != nil {
		return err
	}
	for body := bufio.NewReader(src); ; {
		if _, err := body.Peek(1); err == io.EOF {
			return nil
		}
		if u.Parts == maxParts {
			return Reject(http.StatusBadRequest, "the upload has too many parts: send larger chunks")
		}
		next, opts := u.state, &filestore.PutOptions{}
		if u.Parts > 0 {
			opts.Metadata = map[string]string{previousPart: u.LastPart}
		}
		next.LastPart = rand.Text()
		part := io.TeeReader(io.LimitReader(body, u.h.cfg.PartSize), sum)
		o, err := u.h.cfg.Store.Put(ctx, u.h.partsDir(u.ID)+next.LastPart, part, opts)
		if err != nil {
			return err
		}
		next.Offset += o.Size
		next.Parts++
		if next.HashState, err = sum.(encoding.BinaryMarshaler).MarshalBinary(); err != nil {
			return err
		}
		if err := u.advance(ctx, next); err != nil {
			return err // The part stays, since the state may have been saved after all.
		}
	}
}

// hash returns a hash that has consumed the bytes received so far.
func (u *upload) hash() (hash.Hash, error) {
	h := sha256.New()
	if u.HashState == nil {
		return h, nil
	}
	return h, h.(encoding.BinaryUnmarshaler).UnmarshalBinary(u.HashState)
}

// partNames returns the names of the parts in order.
func (u *upload) partNames(ctx context.Context) ([]string, error) {
	var names []string
	for name := u.LastPart; name != "" && len(names) < u.Parts; {
		o, err := u.h.cfg.Store.Stat(ctx, u.h.partsDir(u.ID)+name)
		if err != nil {
			return nil, err
		}
		names, name = append(names, name), o.Metadata[previousPart]
	}
	slices.Reverse(names)
	return names, nil
}

func (u *upload) copyParts(ctx context.Context, w io.Writer, names []string) error {
	for _, name := range names {
		r, _, err := u.h.cfg.Store.Get(ctx, u.h.partsDir(u.ID)+name, nil)
		if err != nil {
			return err
		}
		_, err = io.Copy(w, r)
		r.Close()
		if err != nil {
			return err
		}
	}
	return nil
}
