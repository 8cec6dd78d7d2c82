package ldapdir

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/jobs"
)

// Sync is the job that synchronizes the accounts.
type Sync struct{}

// Kind names the job.
func (Sync) Kind() string { return "ldap-sync" }

// Sync creates the missing accounts, and removes those whose entries have gone. It removes none
// unless it has read the whole directory. revoke must end the given sessions and close all of the
// user's sockets, on all servers. Each step may be repeated.
func (d *Directory) Sync(ctx context.Context, job *jobs.Job[Sync], revoke func(context.Context, store.User, []string)) error {
	if err := d.finishRemoval(ctx, job, revoke); err != nil {
		return err
	}
	// The accounts are read first, so that one that a sign-in creates meanwhile is not removed.
	missing, err := d.currentAccounts(ctx)
	if err != nil {
		return err
	}
	entries, unread, err := d.client.users(ctx)
	if err != nil {
		return err
	}
	var skipped []string
	accounts := 0
	for _, e := range entries {
		if e.id == "" {
			unread = append(unread, fmt.Sprintf("the %s of %s", d.client.IdAttribute, e.dn))
			continue
		}
		if _, ok := missing[e.id]; ok {
			delete(missing, e.id)
		} else if _, err := d.account(ctx, e); errors.Is(err, ErrNoAccount) {
			skipped = append(skipped, fmt.Sprintf("%s (%v)", e.dn, err))
			continue
		} else if err != nil {
			return err
		}
		accounts++
	}
	switch {
	case len(unread) > 0:
		return jobs.Warn(fmt.Errorf("no one was removed, because parts of the directory cannot be read: %s: "+
			"leave them out with BaseDN or UserFilter, or let BindUsername read them", some(unread)))
	case accounts == 0 && len(missing) > 0:
		// A lost access right and a changed IdAttribute look like this.
		return fmt.Errorf("no one was removed, because the directory has none of the %d users: "+
			"check BaseDN, UserFilter, IdAttribute and the rights of BindUsername", len(missing))
	}
	for _, u := range missing {
		if err := job.Save(ctx, u.ID); err != nil {
			return err
		}
		ended, err := d.store.SetCredential(ctx, u.ID, store.RemovedFromLDAP)
		if err != nil {
			return fmt.Errorf("account %q: %w", u.Name, err)
		}
		revoke(ctx, u, ended)
	}
	if err := job.Progress(ctx, 100, fmt.Sprintf("%d users, %d removed", accounts, len(missing))); err != nil {
		return err
	}
	if len(skipped) > 0 {
		return jobs.Warn(fmt.Errorf("entries were skipped: %s", some(skipped)))
	}
	return nil
}

// finishRemoval closes the sockets of the user whom an interrupted attempt removed last.
func (d *Directory) finishRemoval(ctx context.Context, job *jobs.Job[Sync], revoke func(context.Context, store.User, []string)) error {
	var id string
	if resumed, err := job.Resume(&id); err != nil || !resumed {
		return err
	}
	u, err := d.store.UserByID(ctx, id)
	if err == nil && u.Credential() == store.RemovedFromLDAP {
		revoke(ctx, u, nil)
	}
	return err
}

// currentAccounts returns the directory's accounts that have not been removed, by ID.
func (d *Directory) currentAccounts(ctx context.Context) (map[string]store.User, error) {
	const batch = 1000
	accounts := map[string]store.User{}
	for after := ""; ; {
		list, err := d.store.Accounts(ctx, after, batch)
		for _, u := range list {
			if after = u.Name; u.Credential() == store.InLDAP {
				accounts[u.ID] = u
			}
		}
		if err != nil || len(list) < batch {
			return accounts, err
		}
	}
}

// some joins the beginning of a list.
func some(list []string) string {
	const shown = 5
	if len(list) <= shown {
		return strings.Join(list, "; ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(list[:shown], "; "), len(list)-shown)
}
