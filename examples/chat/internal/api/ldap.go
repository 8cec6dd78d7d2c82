package api

import (
	"errors"
	"net/http"

	"github.com/nines-go/nines/examples/chat/internal/ldapdir"
	"github.com/nines-go/nines/examples/chat/internal/store"
)

// maxLogin bounds the bytes of a name that is looked up in the directory, such as a mail address.
const maxLogin = 256

// signInWithLDAP signs in a user who has no account with a password here.
func (s *API) signInWithLDAP(w http.ResponseWriter, r *http.Request, c credentials) {
	var user store.User
	right := s.attempt(w, r, c.name(), func() outcome {
		var err error
		user, err = s.LDAP.SignIn(r.Context(), c.name(), c.Password)
		switch {
		case err == nil:
			return passed
		case errors.Is(err, ldapdir.ErrWrongPassword):
			Fail(w, http.StatusUnauthorized, wrongPassword)
			return failed
		case errors.Is(err, ldapdir.ErrNoAccount):
			Fail(w, http.StatusForbidden, err.Error())
		default:
			s.Broken(w, r, err)
		}
		return undecided
	})

	if right {
		s.startSession(w, r, user, http.StatusOK)
	}
}
