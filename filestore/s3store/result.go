package s3store

import (
	"bytes"
	"encoding/xml"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
)

// maxResult bounds the result documents that are read, in bytes. A page of the longest keys has
// about 4 MiB.
const maxResult = 32 << 20

// noResult replaces a body that is neither the expected result nor an error.
const noResult = `<Error><Code>InternalError</Code>` +
	`<Message>the response had status 200 but no result</Message></Error>`

// checkedResults is a RoundTripper that turns a response with status 200 but without the expected
// result into a server error, which the client retries. S3 sends the status of CopyObject,
// UploadPartCopy and CompleteMultipartUpload before it does the work, and reports a failure in the
// body. The client would take any XML document for a finished copy or an empty listing.
type checkedResults struct{ next http.RoundTripper }

func (t checkedResults) RoundTrip(r *http.Request) (*http.Response, error) {
	lists := r.Method == http.MethodGet && r.URL.Query().Has("list-type")
	writes := r.Header.Get("X-Amz-Copy-Source") != "" ||
		(r.Method == http.MethodPost && r.URL.Query().Has("uploadId"))

	res, err := t.next.RoundTrip(r)
	if err != nil || res.StatusCode != http.StatusOK || (!lists && !writes) {
		return res, err
	}

	body, err := io.ReadAll(io.LimitReader(res.Body, maxResult))
	if err = errors.Join(err, res.Body.Close()); err != nil {
		return nil, err
	}

	root := rootElement(body)
	lacksListing := lists && !strings.HasPrefix(root, "List")
	if root == "Error" || lacksListing || (writes && !hasETag(body)) {
		res.StatusCode = http.StatusInternalServerError
		res.Status = "500 Internal Server Error"
		if root != "Error" {
			body = []byte(noResult)
		}
	}

	if result, ok := r.Context().Value(copiedPartKey{}).(*copiedPart); ok && writes {
		_ = xml.Unmarshal(body, result) // The client reports a document that does not parse.
	}

	res.Body = io.NopCloser(bytes.NewReader(body))
	res.ContentLength = int64(len(body))
	return res, nil
}

// copiedPart is what the client drops from the result of UploadPartCopy before its version 7.3.
// checkedResults fills in the one that the request's context has under copiedPartKey.
type copiedPart struct{ ChecksumCRC32C string }

type copiedPartKey struct{}

// refusedByServer reports whether a server error says that nothing was stored. Status 503 without
// an error document may come from a proxy that has lost the real response. A refusal has status 500
// if checkedResults has found it in a body.
func refusedByServer(res *http.Response) bool {
	body, _ := io.ReadAll(io.LimitReader(res.Body, maxResult)) // A cut document does not parse.
	_ = res.Body.Close()
	res.Body = io.NopCloser(bytes.NewReader(body))

	var failure minio.ErrorResponse
	if xml.Unmarshal(body, &failure) != nil {
		return false
	}
	return isThrottled(res.StatusCode) || failure.Code == "SlowDown" || isConflict(failure) || failedCondition(failure)
}

// rootElement returns the name of a document's first element, or "" if it has none.
func rootElement(document []byte) string {
	for d := xml.NewDecoder(bytes.NewReader(document)); ; {
		token, err := d.Token()
		if err != nil {
			return ""
		}
		if start, ok := token.(xml.StartElement); ok {
			return start.Name.Local
		}
	}
}

func hasETag(document []byte) bool {
	var result struct{ ETag string }
	return xml.Unmarshal(document, &result) == nil && strings.Trim(result.ETag, `"`) != ""
}
