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

// Sync creates the missing accounts, and removes those whose entries have gone. It keeps an account
// whose entry may be in a part of the directory that it cannot read, and then fails without a
// retry. revoke must end the given sessions and close all of the user's sockets, on all servers.
// Each step may be repeated.
func (d *Directory) Sync(ctx context.Context, job *jobs.Job[Sync], revoke func(context.Context, store.User, []string)) error {
	if err := d.finishRemoval(ctx, job, revoke); err != nil {
		return err
	}

	// The accounts are read first, so that one that a sign-in creates meanwhile is not removed.
	missing, err := d.currentAccounts(ctx)
	if err != nil {
		return err
	}
	dns, unrecorded := d.store.EntryDNs(ctx)
	entries, referrals, err := d.client.users(ctx)
	if err != nil {
		return err
	}

	var skipped []string
	var refused []entry
	accounts := 0
	for _, e := range entries {
		if _, ok := missing[e.id]; ok {
			delete(missing, e.id)
		} else if _, err := d.account(ctx, e); errors.Is(err, ErrNoAccount) {
			skipped = append(skipped, fmt.Sprintf("%s (%v)", e.dn, err))
			refused = append(refused, e)
			continue
		} else if err != nil {
			return err
		}

		accounts++
		if unrecorded == nil && dns[e.id] != e.dn {
			unrecorded = d.store.SetEntryDN(ctx, e.id, e.dn)
		}
	}

	if err := checkPlausible(missing, accounts, refused); err != nil {
		return err
	}
	kept, err := d.keepUncertain(ctx, missing, dns, referrals, refused)
	if err != nil {
		return err
	}

	// Each ID is saved before the removal, so that finishRemoval can close the user's sockets if
	// the attempt is interrupted before revoke.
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

	var problems []error
	if len(kept) > 0 {
		problems = append(problems, fmt.Errorf("%d accounts were not removed, because their entries may be in "+
			"parts of the directory that cannot be read: %s: let BindUsername read them, or run "+
			"`chat user deactivate NAME` for those who have left", len(kept), some(kept)))
	}
	if len(skipped) > 0 {
		problems = append(problems, fmt.Errorf("entries were skipped: %s", some(skipped)))
	}
	if unrecorded != nil {
		problems = append(problems, fmt.Errorf("the entries cannot be recorded (%w): "+
			"run `chat schema up` as the owner of the tables", unrecorded))
	}

	switch err := errors.Join(problems...); {
	case len(kept) > 0:
		return jobs.Discard(err)
	case err != nil:
		return jobs.Warn(err)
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
			after = u.Name
			if u.Credential() == store.InLDAP {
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
