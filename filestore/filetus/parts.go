package filetus

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding"
	"errors"
	"hash"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"

	tusd "github.com/tus/tusd/v2/pkg/handler"

	"github.com/nines-go/nines/filestore"
)

// A part has a random ID, and the name of the part before it in its metadata. Its own name is the
// ID. With a layout, a hyphen and the ID of the part before it follow, so that a listing shows the
// order.

const (
	maxParts     = 250_000    // limits the memory for their names
	previousPart = "previous" // metadata name
)

// receive stores src as parts, and saves the progress after each. length is the announced length of
// src, or -1. tusd reports a broken connection as io.EOF, so the bytes before it are kept.
func (u *upload) receive(ctx context.Context, src io.Reader, length int64) (err error) {
	announced := u.Offset + length
	kept := new(bytes.Buffer)
	for body := bufio.NewReader(src); ; {
		if _, err := body.Peek(1); err == io.EOF {
			return nil
		}
		if u.Parts == maxParts {
			return Reject(http.StatusBadRequest, "the upload has too many parts: send larger chunks")
		}

		var next state
		if u.Layout != nil {
			next, err = u.addAligned(ctx, body, announced, kept)
		} else {
			next, err = u.addPart(ctx, u.state, io.LimitReader(body, u.h.cfg.PartSize))
		}

		if errors.Is(err, errDamaged) { // Another request may have finished and removed the parts.
			if now, err := u.h.load(ctx, u.ID); err != nil || now.storedStep != u.storedStep {
				return cmp.Or[error](err, tusd.ErrMismatchOffset)
			}
		}
		if err != nil {
			return err
		}

		if err := u.advance(ctx, next); err != nil {
			return err // The part stays, since the state may have been saved after all.
		}
	}
}

// addPart stores src as the part after those of s, and returns the state that includes it.
func (u *upload) addPart(ctx context.Context, s state, src io.Reader) (state, error) {
	sum, err := s.hash()
	if err != nil {
		return s, err
	}

	name := rand.Text()
	opts := &filestore.PutOptions{}
	if s.Parts > 0 {
		opts.Metadata = map[string]string{previousPart: s.LastPart}
	}
	if s.Layout != nil {
		previous, _, _ := strings.Cut(s.LastPart, "-")
		name += "-" + previous
	}

	o, err := u.h.cfg.Store.Put(ctx, u.h.partsDir(u.ID)+name, io.TeeReader(src, sum), opts)
	if err != nil {
		return s, err
	}

	s.Offset += o.Size
	s.Parts++
	s.LastPart = name
	s.HashState, err = sum.(encoding.BinaryMarshaler).MarshalBinary()
	s.extendLayout(o)
	return s, err
}

// hash returns a hash that has consumed the bytes received so far.
func (s *state) hash() (hash.Hash, error) {
	h := sha256.New()
	if s.HashState == nil {
		return h, nil
	}
	return h, h.(encoding.BinaryUnmarshaler).UnmarshalBinary(s.HashState)
}

// allParts returns the parts of the upload in order.
func (u *upload) allParts(ctx context.Context) ([]filestore.Object, error) {
	listed := map[string]filestore.Object{}
	if u.Layout != nil {
		for o, err := range u.h.cfg.Store.List(ctx, u.h.partsDir(u.ID), "") {
			if err != nil {
				return nil, err
			}
			id, _, _ := strings.Cut(path.Base(o.Key), "-")
			listed[id] = o
		}
	}
	return u.partChain(ctx, u.LastPart, u.Parts, listed)
}

// partChain returns the n parts that end with the named one. It needs no request for a part if
// listed, which is indexed by ID, has that part and the one before.
func (u *upload) partChain(ctx context.Context, name string, n int, listed map[string]filestore.Object) (parts []filestore.Object, err error) {
	for name != "" && len(parts) < n {
		// The first of the n parts needs no predecessor. Where the listing does not show the link,
		// the metadata does.
		id, previousID, _ := strings.Cut(name, "-")
		o, found := listed[id]
		if previous, ok := listed[previousID]; found && (ok || len(parts) == n-1) {
			name = path.Base(previous.Key)
		} else if o, err = u.h.cfg.Store.Stat(ctx, u.h.partsDir(u.ID)+name); err == nil {
			name = o.Metadata[previousPart]
		} else {
			return nil, err
		}
		parts = append(parts, filestore.Object{Key: o.Key, Size: o.Size, Version: o.Version})
	}

	slices.Reverse(parts)
	return parts, nil
}

// copyParts writes the content of the parts to w, in order.
func (u *upload) copyParts(ctx context.Context, w io.Writer, parts []filestore.Object) error {
	for _, part := range parts {
		r, _, err := u.h.cfg.Store.Get(ctx, part.Key, nil)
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
