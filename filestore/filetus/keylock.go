package filetus

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"path"
	"strconv"
	"strings"
	"sync"
	"time"

	tusd "github.com/tus/tusd/v2/pkg/handler"

	"github.com/nines-go/nines/filestore"
)

// Stores have no conditional delete, and some have no conditional write, so a lock lets one upload
// at a time change a key. A node writes a ticket into the key's folder and then lists that folder.
// Of two nodes that do so, at least one sees the other's ticket and backs off. The holder rewrites
// its ticket, and one that is a lease older than a new one has expired. Both times are the
// storage's.
const (
	locksFolder = "keys.locks/"
	lockLease   = 30 * time.Second
	// lockTrust is how long a holder relies on its ticket. The rest of the lease lets its writes end.
	lockTrust = lockLease * 2 / 3
	// lockRenewal is short enough that several renewals in a row may fail.
	lockRenewal = lockLease / 10
)

// The changes of a key. Nodes that make the same change for the same upload share the lock, so that
// one can continue at once where another has died.
const (
	toPublish  = "publish"
	toWithdraw = "withdraw"
)

// keyLock is one node's ticket for a key.
type keyLock struct {
	store     *filestore.Store
	folder    string // has the tickets of the key
	holder    string // begins the names of the tickets that share the lock
	ticket    string
	testSlack time.Duration // Handler.testLeaseSlack
}

// withKeyLock calls fn while no other upload changes the key.
func (u *upload) withKeyLock(ctx context.Context, change string, fn func(context.Context) error) error {
	sum := sha256.Sum256([]byte(strings.ToLower(u.Key))) // The store may ignore case.
	l := &keyLock{
		store:     u.h.cfg.Store,
		holder:    u.ID + "-" + change + "-",
		testSlack: u.h.testLeaseSlack,
		folder:    fmt.Sprintf("%s/%s%x/", u.h.cfg.Prefix, locksFolder, sum),
	}

	// The backoff has no fixed limit, or a crowd of uploads would only ever see each other's tickets.
	first := time.Now()
	for wait := 50 * time.Millisecond; ; wait = min(2*wait, max(2*time.Second, time.Since(first)/8)) {
		began := time.Now()
		free, err := l.try(ctx)
		// The holder relies on a ticket only for lockTrust, so one that took long to check is given
		// up.
		if free && time.Since(began) < lockLease/2 {
			err = l.hold(ctx, began, fn)
			// After a failure of the store a write may still take effect, so the ticket has to expire.
			if _, response := errors.AsType[tusd.Error](err); err == nil || response {
				l.release(ctx)
			}
			return err
		}

		l.release(ctx)
		if err != nil {
			return err
		}

		select {
		case <-time.After(wait/2 + mathrand.N(wait)):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// try writes a new ticket, and reports whether no other holder has one.
func (l *keyLock) try(ctx context.Context) (free bool, err error) {
	l.ticket = l.folder + l.holder + rand.Text()
	if _, err := l.store.WriteFile(ctx, l.ticket, nil, nil); err != nil {
		return false, err
	}

	var now, newest time.Time
	for o, err := range l.store.List(ctx, l.folder, "") {
		switch {
		case err != nil:
			return false, err
		case o.Key == l.ticket:
			now = o.Modified
		case !strings.HasPrefix(path.Base(o.Key), l.holder) && o.Modified.After(newest):
			newest = o.Modified
		}
	}
	return newest.IsZero() || now.Sub(newest) > lockLease, nil
}

// hold renews the ticket, which was written after since, while it calls fn. If that fails, the
// context of fn ends well before the ticket expires.
func (l *keyLock) hold(ctx context.Context, since time.Time, fn func(context.Context) error) error {
	trusted := lockTrust + l.testSlack
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	expiry := time.AfterFunc(trusted-time.Since(since), cancel)
	defer expiry.Stop()

	done := make(chan struct{})
	var renewals sync.WaitGroup
	defer renewals.Wait() // A renewal that was cancelled could take effect after the release.
	defer close(done)

	renewals.Go(func() {
		for n := 1; ctx.Err() == nil; n++ {
			select {
			case <-done:
				return
			case <-time.After(lockRenewal + l.testSlack):
			}

			began := time.Now()
			if _, err := l.store.WriteFile(ctx, l.ticket, []byte(strconv.Itoa(n)), nil); err == nil {
				expiry.Reset(trusted - time.Since(began))
			}
		}
	})

	return fn(ctx)
}

// release deletes the ticket. If that fails, the ticket expires and Cleanup deletes it.
func (l *keyLock) release(ctx context.Context) { _ = l.store.Delete(ctx, l.ticket) }

// removeTickets deletes the tickets that were last written before cutoff and have expired.
func (h *Handler) removeTickets(ctx context.Context, cutoff time.Time) error {
	for o, err := range h.cfg.Store.List(ctx, h.cfg.Prefix+"/"+locksFolder, "") {
		if err == nil && o.Modified.Before(cutoff) && time.Since(o.Modified) > 2*lockLease {
			err = ignoreMissing(h.cfg.Store.Delete(ctx, o.Key))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
