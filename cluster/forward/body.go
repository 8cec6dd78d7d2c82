package forward

import (
	"bufio"
	"io"
	"mime/multipart"
	"net/http"
	"strings"
)

// withServerLength returns r with the ContentLength that a server would report. In a request from
// http.NewRequest, 0 with a body means that the length is unknown.
func withServerLength(r *http.Request) *http.Request {
	if r.RequestURI != "" || r.ContentLength != 0 || r.Body == nil || r.Body == http.NoBody {
		return r
	}
	copied := *r
	copied.ContentLength = -1
	return &copied
}

// formIsConsumed reports whether the caller has parsed a form from the body of r, and has not put
// the body back.
func formIsConsumed(r *http.Request) bool {
	hasFiles := r.MultipartForm != nil && len(r.MultipartForm.File) > 0
	if r.Body == nil || len(r.PostForm) == 0 && !hasFiles {
		return false
	}
	rest := bufio.NewReader(r.Body)
	r.Body = struct {
		io.Reader
		io.Closer
	}{rest, r.Body}
	_, err := rest.Peek(1)
	return err != nil
}

// withEncodedForm returns a copy of r whose body holds the parsed form. The caller closes that body.
func withEncodedForm(r *http.Request) *http.Request {
	r = r.Clone(r.Context())
	r.Header.Del("Content-Length")
	r.TransferEncoding = nil
	form := r.MultipartForm
	if form == nil {
		text := r.PostForm.Encode()
		r.Body, r.ContentLength = io.NopCloser(strings.NewReader(text)), int64(len(text))
		return r
	}
	body, pipe := io.Pipe()
	parts := multipart.NewWriter(pipe)
	r.Header.Set("Content-Type", parts.FormDataContentType())
	r.Body, r.ContentLength = body, -1
	go func() { pipe.CloseWithError(writeForm(parts, form)) }()
	return r
}

func writeForm(parts *multipart.Writer, form *multipart.Form) error {
	for name, values := range form.Value {
		for _, value := range values {
			if err := parts.WriteField(name, value); err != nil {
				return err
			}
		}
	}
	for _, files := range form.File {
		for _, file := range files {
			if err := writeFile(parts, file); err != nil {
				return err
			}
		}
	}
	return parts.Close()
}

func writeFile(parts *multipart.Writer, file *multipart.FileHeader) error {
	content, err := file.Open()
	if err != nil {
		return err
	}
	defer content.Close()
	part, err := parts.CreatePart(file.Header)
	if err != nil {
		return err
	}
	_, err = io.Copy(part, content)
	return err
}
