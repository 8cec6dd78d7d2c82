package filetus

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"path"
	"strings"

	"github.com/nines-go/nines/filestore"
)

// A storage joins only parts of one size that is not too small, but requests end anywhere. The
// bytes after the last whole part are therefore stored as short parts, the tail. The request that
// reaches the next multiple of the size writes them again as one whole part. The short parts stay
// until the upload ends, because an earlier state may name them.

// maxTail limits the short parts that one request has to read. A client that sends even smaller
// chunks loses the layout.
const maxTail = 256

// maxKeptTail limits the bytes of the tail that a request keeps in memory. That saves reading them
// back if Config.PartSize is smaller than a whole part.
const maxKeptTail = 16 << 20

// layout describes the whole parts of an upload. The last part of the file counts as whole. A value
// is never changed, because states share it.
type layout struct {
	PartSize int64 `json:"part_size"`
	// These are the fields of the state after the last whole part.
	Offset    int64  `json:"offset"`
	Parts     int    `json:"parts"`
	LastPart  string `json:"last_part,omitempty"`
	HashState []byte `json:"hash_state,omitempty"`
	// Seal is a hash of the names and versions that the parts had when they were written. It stands
	// in for the SHA-256 of the content, which a storage does not check when it joins parts.
	Seal []byte `json:"seal,omitempty"`
}

// newLayout returns the layout for an upload of the given size, which is -1 if unknown. It returns
// nil if the storage cannot join parts, or if the file fits into one.
func newLayout(cfg *Config, size int64) *layout {
	limits := cfg.Store.PartLimits()
	if limits.MaxParts == 0 {
		return nil
	}
	if size < 0 {
		size = cfg.MaxSize
	}

	least := max(limits.MinPart, (size-1)/int64(min(limits.MaxParts, maxParts/2))+1)
	partSize := max(least, min(cfg.PartSize, limits.MaxPart))
	if size <= partSize || partSize > limits.MaxPart {
		return nil
	}
	return &layout{PartSize: partSize}
}

// seal returns the value of layout.Seal after one more part.
func seal(previous []byte, part filestore.Object) []byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "%x %q %q %d", previous, path.Base(part.Key), part.Version, part.Size))
	return sum[:]
}

// describes reports whether parts are the whole parts of l, which may be nil, and are unchanged.
func (l *layout) describes(parts []filestore.Object) bool {
	if l == nil || l.Parts == 0 {
		return false
	}

	var sum []byte
	for _, p := range parts {
		sum = seal(sum, p)
	}
	return bytes.Equal(sum, l.Seal)
}

// boundary returns the offset at which the next whole part ends. s must have a layout.
func (s *state) boundary() int64 {
	end := s.Layout.Offset + s.Layout.PartSize
	if s.Size >= 0 {
		return min(end, s.Size)
	}
	return end
}

// tail returns the number of parts after the last whole one. s must have a layout.
func (s *state) tail() int { return s.Parts - s.Layout.Parts }

// withoutTail returns s as it was after the last whole part. s must have a layout.
func (s *state) withoutTail() state {
	before := *s
	l := s.Layout
	before.Offset = l.Offset
	before.Parts = l.Parts
	before.LastPart = l.LastPart
	before.HashState = l.HashState
	return before
}

// extendLayout records the part that was just added, if it is whole.
func (s *state) extendLayout(part filestore.Object) {
	if l := s.Layout; l != nil && s.tail() == 1 && s.Offset == s.boundary() {
		s.Layout = &layout{l.PartSize, s.Offset, s.Parts, s.LastPart, s.HashState, seal(l.Seal, part)}
	}
}

// addAligned is addPart for an upload with a layout. announced is the offset that the request will
// reach if it does not break, or less if that is unknown. kept belongs to the request, and holds
// bytes of the tail that it has received.
func (u *upload) addAligned(ctx context.Context, src io.Reader, announced int64, kept *bytes.Buffer) (next state, err error) {
	if u.tail() == 0 {
		kept.Reset()
	}

	end := u.boundary()
	hasTail := int64(kept.Len()) == u.Offset-u.Layout.Offset // kept holds the whole tail.
	if u.h.customPartSize && u.h.cfg.PartSize < end-u.Offset {
		end = u.Offset + u.h.cfg.PartSize
	}
	src = io.LimitReader(src, end-u.Offset)

	// If the part ends before the boundary, it joins the tail. If it can reach the boundary, the
	// tail and src are written as one whole part: from memory if kept has the tail, and otherwise
	// by reading the tail back, which is done only if the request has announced enough bytes.
	switch {
	case end < u.boundary():
		if hasTail && end-u.Layout.Offset <= maxKeptTail {
			src = io.TeeReader(src, kept)
		}
	case hasTail:
		return u.addPart(ctx, u.withoutTail(), io.MultiReader(bytes.NewReader(kept.Bytes()), src))
	case announced >= end:
		return u.replaceTail(ctx, u.state, src)
	}

	// The part is added to the tail. If that has reached the boundary after all, it is merged.
	next, err = u.addPart(ctx, u.state, src)
	switch {
	case err != nil:
	case next.tail() > 0 && next.Offset == next.boundary():
		return u.merge(ctx, next)
	case next.tail() > maxTail:
		next.Layout = nil
	}
	return next, err
}

// merge returns s with its tail as one part.
func (u *upload) merge(ctx context.Context, s state) (state, error) {
	return u.replaceTail(ctx, s, strings.NewReader(""))
}

// replaceTail returns s with one part in place of its tail, which holds the tail and then src. It
// checks the bytes of the tail against the hash of s, so that damage gets no new checksum.
func (u *upload) replaceTail(ctx context.Context, s state, src io.Reader) (state, error) {
	parts, err := u.partChain(ctx, s.LastPart, s.tail(), nil)
	if err != nil {
		return s, u.asDamaged(ctx, err)
	}

	before := s.withoutTail()
	want, err := s.hash()
	if err != nil {
		return s, err
	}
	got, err := before.hash()
	if err != nil {
		return s, err
	}

	c := newContent(ctx, u.h.cfg.Store, parts)
	tail := io.TeeReader(io.NewSectionReader(c, 0, c.size()), got)
	next, err := u.addPart(ctx, before, io.MultiReader(tail, src))
	readErr := c.close()

	if err == nil && !bytes.Equal(got.Sum(nil), want.Sum(nil)) {
		readErr = fmt.Errorf("the parts up to %q have changed: %w", s.LastPart, filestore.ErrCorrupt)
	}
	if readErr != nil {
		return s, u.asDamaged(ctx, readErr)
	}
	return next, err
}
