package dirstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/nines-go/nines/filestore"
)

const (
	storeIDFile = filestore.Reserved + "store-id"     // written by filestore.Proof
	dirIDFile   = filestore.Reserved + "directory-id" // written by Open

	// reopenInterval limits how often errors cause an unchanged directory to be opened again.
	reopenInterval = time.Second
)

// recheckInterval is how long cached files are read without checking where Config.Dir leads.
var recheckInterval = 100 * time.Millisecond

// identity distinguishes one store from another. Either ID may be missing.
type identity struct{ store, dir string }

// matches reports whether b is the store that had the identity a. The IDs of a Proof decide if both
// have one, and otherwise those of the directories. A store that had no ID matches any.
func (a identity) matches(b identity) bool {
	if a.store != "" && b.store != "" {
		return a.store == b.store
	}
	return a == identity{} || (a.dir != "" && a.dir == b.dir)
}

// readIdentity reads the IDs. It keeps an ID whose file has disappeared.
func (v *volume) readIdentity() error {
	id := *cmp.Or(v.id.Load(), &identity{})
	for name, value := range map[string]*string{storeIDFile: &id.store, dirIDFile: &id.dir} {
		b, err := v.readSmall(name)
		if err == nil {
			*value = string(b)
		} else if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
			return err
		}
	}

	v.id.Store(&id)
	return nil
}

// volume returns the directory that Config.Dir leads to now, if it holds the same store as before.
// It blocks while the storage hangs.
func (d *driver) volume() (*volume, error) {
	old := d.current.Load()
	fi, err := os.Stat(d.cfg.Dir)
	age := time.Since(old.opened)
	unchanged := (err == nil && os.SameFile(fi, old.info)) ||
		errors.Is(err, fs.ErrPermission) // The process has dropped privileges since Open.

	// An unchanged directory is opened again only if a call has marked it as suspect, and at most
	// once in reopenInterval.
	if unchanged {
		reopen := false
		if age >= reopenInterval && err == nil {
			reopen = old.suspect.Swap(false)
		}
		if !reopen {
			old.checked.Store(int64(age))
			return old, nil
		}
	}

	// Until the directory is known to hold the same store, no call may read cached files.
	old.checked.Store(int64(-recheckInterval))
	v, err := openVolume(d.cfg)
	if errors.Is(err, fs.ErrNotExist) { // Callers must not take this for a missing object.
		return nil, d.wrongStore("no longer exists")
	}
	if err != nil {
		return nil, err
	}

	if !unchanged && (!old.id.Load().matches(*v.id.Load()) || v.isEmpty()) {
		return nil, errors.Join(d.wrongStore("is now empty or holds another store"), v.close())
	}

	// The new volume is prepared if the old one was. If that fails for an unchanged directory, the
	// earlier test of hard links still holds.
	if old.links.Load() != linksUnknown {
		if err := v.prepare(); err != nil && unchanged {
			v.links.Store(old.links.Load())
		}
	}

	if !d.current.CompareAndSwap(old, v) { // A concurrent call was first.
		return d.current.Load(), v.close()
	}
	return v, nil // Calls in flight still use old, so closing it is left to the garbage collector.
}

// wrongStore returns the ErrNotShared for a Config.Dir that no longer leads to the store.
func (d *driver) wrongStore(state string) error {
	return fmt.Errorf("%w: the directory %q %s: mount the original again, or restart the process",
		filestore.ErrNotShared, d.cfg.Dir, state)
}

func (v *volume) isEmpty() bool {
	names, _ := v.readNames(".", 1)
	return len(names) == 0
}

// recentlyChecked reports whether Config.Dir led to this volume a moment ago.
func (v *volume) recentlyChecked() bool {
	return time.Since(v.opened)-time.Duration(v.checked.Load()) < recheckInterval
}

// onVolume calls do with the current volume. The other arguments are those of await.
func onVolume[T any](ctx context.Context, d *driver, grace time.Duration,
	do func(*volume) (T, error), onLate func(T),
) (T, error) {
	return await(ctx, grace, func() (result T, err error) {
		v, err := d.volume()
		if err != nil {
			return result, err
		}

		result, err = do(v)
		if isBadMount(err) {
			v.suspect.Store(true) // A new mount can have the device number of the old one.
		}
		return result, err
	}, onLate)
}

// checkSameVolume returns an error if Config.Dir no longer leads to the directory of a staged file.
func (d *driver) checkSameVolume(st *staged) error {
	v, err := d.volume()
	if err == nil && !os.SameFile(v.info, st.vol.info) {
		err = errors.New("the directory was remounted during the write: try again")
	}
	return err
}
