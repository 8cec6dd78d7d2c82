package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/nines-go/nines/examples/chat/internal/ldapdir"
	"github.com/nines-go/nines/examples/chat/internal/store"
)

// AccountPage is how many accounts ListAccounts returns at most.
const AccountPage = 1000

// Account describes a user to an operator.
type Account struct {
	Name   string `json:"name"`
	Source string `json:"source"` // local, file or ldap
	State  string `json:"state"`  // active, deactivated, deleted, or removed (from its source)
}

func accountOf(u store.User) Account {
	a := Account{Name: u.Name, Source: "local", State: "active"}
	switch {
	case u.FromLDAP():
		a.Source = "ldap"
	case u.FromFile():
		a.Source = "file"
	}

	switch {
	case u.Deleted:
		a.State = "deleted"
	case u.Deactivated():
		a.State = "deactivated"
	case u.Credential() == store.RemovedFromLDAP, u.FromFile() && u.Credential() == "":
		a.State = "removed"
	}
	return a
}

// AccountChange is an operator's request to change a user.
type AccountChange struct {
	Name     string `json:"name"`
	Action   string `json:"action"` // deactivate, activate, reset-password, link or delete
	Password string `json:"password,omitempty"`
}

// ListAccounts responds with the accounts whose names follow ?after=. The caller must have
// authorized the request.
func (s *API) ListAccounts(w http.ResponseWriter, r *http.Request) {
	after := r.URL.Query().Get("after")
	if after != "" && !demoName.MatchString(after) {
		Fail(w, http.StatusBadRequest, "after is not a name: give the last name of the previous page")
		return
	}

	users, err := s.store.Accounts(r.Context(), after, AccountPage)
	if err != nil {
		s.Broken(w, r, err)
		return
	}

	list := make([]Account, len(users))
	for i, u := range users {
		list[i] = accountOf(u)
	}
	Reply(w, http.StatusOK, list)
}

// ChangeAccount applies an AccountChange on all servers, and responds with the Account. The caller
// must have authorized the request.
func (s *API) ChangeAccount(w http.ResponseWriter, r *http.Request) {
	var in AccountChange
	if !readJSON(w, r, &in) {
		return
	}

	ctx := r.Context()
	u, err := s.userNamed(ctx, normalName(in.Name))
	switch {
	case errors.Is(err, store.ErrNotFound):
		Fail(w, http.StatusNotFound, fmt.Sprintf("there is no user %.40q: `chat user list` shows the names", in.Name))
		return
	case err != nil:
		s.Broken(w, r, err)
		return
	case u.Deleted && in.Action != "delete":
		Fail(w, http.StatusConflict, fmt.Sprintf("the user %q was deleted, which cannot be undone: use another name", u.Name))
		return
	}

	var ended []string
	switch in.Action {
	case "activate", "deactivate":
		ended, err = s.store.SetActive(ctx, u.ID, in.Action == "activate")
	case "delete":
		ended, err = s.store.DeleteUser(ctx, u.ID)
	case "reset-password":
		if u.FromLDAP() || (u.FromFile() && s.Config().DirectorySettings.Path != "") {
			Fail(w, http.StatusConflict, fmt.Sprintf("the password of %q is kept in the directory: change it there", u.Name))
			return
		}
		if !checkNewPassword(w, in.Password) {
			return
		}
		hash, ok := s.hash(w, r, in.Password)
		if !ok {
			return
		}
		ended, err = s.store.SetCredential(ctx, u.ID, hash)
	case "link":
		if s.LDAP == nil {
			Fail(w, http.StatusConflict, "there is no directory to link to: set LdapSettings.Enable")
			return
		}
		u.ID, ended, err = s.LDAP.Link(ctx, u)
		if errors.Is(err, ldapdir.ErrNoAccount) {
			Fail(w, http.StatusConflict, err.Error())
			return
		}
	default:
		Fail(w, http.StatusBadRequest, "the action is not deactivate, activate, reset-password, link or delete")
		return
	}

	if err == nil {
		if in.Action != "activate" {
			s.RevokeAll(ctx, u, ended)
		}
		s.Log.Info("an operator changed a user", "user", u.Name, "action", in.Action)
		u, err = s.store.UserByID(ctx, u.ID)
	}
	if err != nil {
		s.Broken(w, r, err)
		return
	}
	Reply(w, http.StatusOK, accountOf(u))
}

// RevokeAll is like Revoke for a user who has no session left. It closes all sockets of the user,
// so repeating a change that was interrupted completes it.
func (s *API) RevokeAll(ctx context.Context, user store.User, tokens []string) {
	s.Revoke(ctx, user, tokens)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.store.Timeout(revokeLimit))
	defer cancel()
	if err := s.Hub.Revoke(ctx, user.Name, ""); err != nil {
		s.Log.Warn("sockets of an ended session are not closed", "user", user.Name, "error", err)
	}
}
