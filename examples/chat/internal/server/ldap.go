package server

import (
	"context"
	"time"

	"github.com/nines-go/nines/examples/chat/internal/api"
	"github.com/nines-go/nines/examples/chat/internal/ldapdir"
	"github.com/nines-go/nines/jobs"
)

// openLDAP returns the directory, or nil if it is off.
func (s *Server) openLDAP() (*ldapdir.Directory, error) {
	c := s.cfg.LdapSettings
	if !c.Enable {
		return nil, nil
	}
	if c.ConnectionSecurity == "" || c.SkipCertificateVerification {
		s.log.Warn("passwords are sent to the LDAP server without verified TLS",
			"remedy", "set LdapSettings.ConnectionSecurity and CAFile")
	}
	return ldapdir.New(c, s.store, api.AccountName)
}

func (s *Server) addLDAPSync() error {
	c := s.cfg.LdapSettings
	sync := func(ctx context.Context, job *jobs.Job[ldapdir.Sync]) error {
		if !c.Syncs() { // A schedule outlives its setting.
			return nil
		}
		return s.api.LDAP.Sync(ctx, job, s.api.RevokeAll)
	}
	if err := jobs.AddWorker(s.work, sync, &jobs.WorkerOptions{MaxAttempts: 5}); err != nil || !c.Syncs() {
		return err
	}
	return s.work.Schedule("ldap-sync", jobs.Every(time.Duration(c.SyncIntervalMinutes)*time.Minute), ldapdir.Sync{}, nil)
}
