package server

import (
	"io"
	"net/http"
	"time"

	"golang.org/x/crypto/bcrypt"
)

// Preview makes a picture smaller.
var Preview = preview

// NewSteady moves deadlines on while a body moves.
func NewSteady(w http.ResponseWriter, body io.Reader) io.ReadWriter { return newSteady(w, body) }

func init() {
	passwordCost = bcrypt.MinCost // a test is not about hashing
	postsWindow = time.Hour       // nor about how fast the machine is
}

// CheckBundle says what is wrong with an extension.
func CheckBundle(bundle []byte) error {
	_, err := readManifest(bundle)
	return err
}
