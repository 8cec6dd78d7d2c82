package api

import (
	"io"
	"net/http"
)

// NewSteady moves deadlines on while a body moves.
func NewSteady(w http.ResponseWriter, body io.Reader) io.ReadWriter { return newSteady(w, body) }

// CheckBundle says what is wrong with an extension.
func CheckBundle(bundle []byte) error {
	_, err := readManifest(bundle)
	return err
}
