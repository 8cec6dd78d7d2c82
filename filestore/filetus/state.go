package filetus

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"regexp"
	"time"

	tusd "github.com/tus/tusd/v2/pkg/handler"

	"github.com/nines-go/nines/filestore"
)

// An upload is a folder with a state object and immutable parts. The state names the last part, and
// each part names the one before. Every state that was ever written therefore describes a valid
// beginning of the file. If two requests race on a store without IfMatch, the worst result is an
// earlier offset, from which the client resumes.

// folderSuffix keeps the folders of uploads apart from finished files below the same prefix.
const folderSuffix = ".upload/"

var validID = regexp.MustCompile(`^[A-Z2-7]{26,64}$`)

// The phases of an upload.
const (
	receiving = iota
	joined    // The file is stored.
	completed // OnComplete has succeeded.
)

// state is the content of an upload's state object, as JSON. Nodes of different releases share it.
type state struct {
	Upload
	Header    string    `json:"header,omitempty"` // Upload-Metadata, whose values need not be text
	Phase     int       `json:"phase"`
	Offset    int64     `json:"offset"`
	Parts     int       `json:"parts"`
	LastPart  string    `json:"last_part,omitempty"`
	HashState []byte    `json:"hash_state,omitempty"` // SHA-256 of the bytes before Offset
	Updated   time.Time `json:"updated"`

	// A state that release 0.1.0 has stored lacks these fields, and one of 0.1.1 lacks Finisher.
	Prepared     bool       `json:"prepared,omitempty"`      // Earlier is known
	Earlier      string     `json:"earlier,omitempty"`       // name of the replaced file's copy
	EarlierOwner string     `json:"earlier_owner,omitempty"` // the upload that had claimed that file
	EarlierStamp string     `json:"earlier_stamp,omitempty"` // the stamp of that file
	Rejection    *rejection `json:"rejection,omitempty"`
	Validated    bool       `json:"validated,omitempty"` // OnValidate has succeeded
	Layout       *layout    `json:"layout,omitempty"`    // nil unless the storage can join the parts
	Finisher     string     `json:"finisher,omitempty"`  // the first holder of the lease, until it fails
}

// step distinguishes the states that an upload passes through.
type step struct {
	lastPart, earlier             string
	size                          int64
	phase                         int
	prepared, rejected, validated bool
}

func (s *state) step() step {
	return step{s.LastPart, s.Earlier, s.Size, s.Phase, s.Prepared, s.Rejection != nil, s.Validated}
}

// unconfirmed reports whether the upload has all its bytes, but is neither completed nor rejected.
func (s *state) unconfirmed() bool {
	return s.Offset == s.Size && s.Phase < completed && s.Rejection == nil
}

// hasUnsentRejection reports whether the upload is rejected and its client does not know that yet.
func (s *state) hasUnsentRejection() bool { return s.Rejection != nil && !s.Rejection.Sent }

// upload is one request's view of an upload. Some services allow only one write a second to a key,
// so the state can be ahead of the stored one by the steps that another node can repeat or infer:
// Validated and the phase joined. They are saved with the next write, or when finishing fails.
type upload struct {
	state
	h             *Handler
	version       string    // of the state object
	savedAt       time.Time // when the state object was written, by the storage's clock
	storedStep    step      // of the state object
	savedLastByte bool      // this request has saved the last byte, so no node has begun to finish
}

func (h *Handler) folder(id string) string   { return h.cfg.Prefix + "/" + id + folderSuffix }
func (h *Handler) stateKey(id string) string { return h.folder(id) + "state" }
func (h *Handler) partsDir(id string) string { return h.folder(id) + "parts/" }

// load reads the state of an upload. It returns tusd.ErrNotFound if there is none, and errDamaged
// if it cannot be decoded.
func (h *Handler) load(ctx context.Context, id string) (*upload, error) {
	if !validID.MatchString(id) {
		return nil, tusd.ErrNotFound
	}

	r, o, err := h.cfg.Store.Get(ctx, h.stateKey(id), nil)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, tusd.ErrNotFound
	}
	if err != nil {
		return nil, err
	}
	defer r.Close()

	b, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}

	u := &upload{h: h, version: o.Version, savedAt: o.Modified}
	if json.Unmarshal(b, &u.state) != nil {
		return nil, errDamaged
	}
	u.ClientMetadata = tusd.ParseMetadataHeader(u.Header)
	u.storedStep = u.step()
	return u, nil
}

// checkUnchanged returns ErrMismatchOffset if another request has taken the upload to another step.
func (u *upload) checkUnchanged(ctx context.Context) error {
	now, err := u.h.load(ctx, u.ID)
	if err == nil && now.storedStep != u.storedStep {
		return tusd.ErrMismatchOffset
	}
	return err
}

// advance saves the next state, unless another request has changed or removed the upload.
func (u *upload) advance(ctx context.Context, next state) error {
	opts := &filestore.PutOptions{}
	if u.h.cfg.Store.Capabilities().IfMatch {
		opts.IfMatch = u.version
	} else if err := u.checkUnchanged(ctx); err != nil {
		return err
	}

	err := u.writeState(ctx, next, opts)
	if errors.Is(err, filestore.ErrPrecondition) {
		return tusd.ErrMismatchOffset
	}
	return err
}

// writeState saves next as the state and makes it that of u. The write that records the last byte
// also makes this node the first holder of the lease.
func (u *upload) writeState(ctx context.Context, next state, opts *filestore.PutOptions) error {
	next.Updated = time.Now()
	reachesEnd := next.Offset == next.Size && (u.Offset != u.Size || u.Updated.IsZero())
	if reachesEnd { // An upload's own key holds no earlier file. If it does, keepEarlier notices.
		next.Finisher = u.h.id
		next.Prepared = u.h.cfg.OnComplete != nil && u.hasOwnKey()
	}

	b, err := json.Marshal(next)
	if err != nil {
		return err
	}

	o, err := u.h.cfg.Store.WriteFile(ctx, u.h.stateKey(u.ID), b, opts)
	if err == nil {
		u.state = next
		u.storedStep = next.step()
		u.version = o.Version
		u.savedAt = o.Modified
		u.savedLastByte = reachesEnd
	}
	return err
}

// remaining returns how many more bytes the upload may receive.
func (u *upload) remaining() int64 {
	if u.Size < 0 {
		return u.h.cfg.MaxSize - u.Offset
	}
	return u.Size - u.Offset
}

// attributes returns the options that give the finished file its type, metadata and name.
func (u *upload) attributes() *filestore.PutOptions {
	opts := &filestore.PutOptions{ContentType: u.ContentType, Metadata: u.Metadata}
	if u.h.cfg.Store.Capabilities().Headers {
		opts.Filename = u.Filename
	}
	return opts
}
