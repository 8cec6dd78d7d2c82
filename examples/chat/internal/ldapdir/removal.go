package ldapdir

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/nines-go/nines/examples/chat/internal/store"
)

// checkPlausible fails if a wrong setting or a lost access right explains the missing accounts
// better than their users' departure does. found counts the entries that have an account, and
// refused lists the others.
func checkPlausible(missing map[string]store.User, found int, refused []entry) error {
	names := map[string]bool{}
	for _, e := range refused {
		names[strings.ToLower(e.name)] = e.id != ""
	}

	active := 0
	renewed := 0
	for _, u := range missing {
		if u.Deactivated() { // An operator has confirmed it.
			continue
		}
		active++
		if names[u.Name] {
			renewed++
		}
	}

	switch {
	case found == 0 && active > 0:
		return fmt.Errorf("no one was removed, because the directory has none of the %d users: "+
			"check BaseDN, UserFilter, IdAttribute and the rights of BindUsername", active)
	case renewed > found:
		return fmt.Errorf("no one was removed, because the entries of %d users have other IDs than before: "+
			"check IdAttribute", renewed)
	}
	return nil
}

// keepUncertain deletes from missing the accounts whose entries may still exist: below a referral,
// or among the refused entries that have no ID. dns has the entries' last known names by account
// ID. It describes those of the accounts that are not deactivated.
func (d *Directory) keepUncertain(
	ctx context.Context, missing map[string]store.User, dns map[string]string, referrals []string, refused []entry,
) (kept []string, err error) {
	unidentified := map[string]bool{} // distinguished names and user names, in lower case
	for _, e := range refused {
		if e.id == "" {
			unidentified[strings.ToLower(e.dn)] = true
			unidentified[strings.ToLower(e.name)] = true
		}
	}
	if len(missing) == 0 || len(referrals)+len(unidentified) == 0 {
		return nil, nil
	}

	var known []string
	for id := range missing {
		if dns[id] != "" && len(referrals) > 0 {
			known = append(known, dns[id])
		}
	}
	referred, err := d.client.referred(ctx, known)
	if err != nil {
		return nil, err
	}

	for id, u := range missing {
		var why string
		switch dn := dns[id]; {
		case dn == "":
			why = "the place of its entry is not known"
		case referred[dn]:
			why = dn + " is below a referral"
		case unidentified[strings.ToLower(dn)], unidentified[u.Name]:
			why = "its " + d.client.IdAttribute + " cannot be read"
		default:
			continue
		}

		delete(missing, id)
		if !u.Deactivated() {
			kept = append(kept, fmt.Sprintf("%s (%s)", u.Name, why))
		}
	}

	slices.Sort(kept)
	return kept, nil
}
