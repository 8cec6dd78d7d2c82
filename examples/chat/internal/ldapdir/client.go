// Package ldapdir signs users in against an LDAP directory, and keeps their accounts in step with
// it. The chat stores no password for them.
//
// An account belongs to the value of an entry's IdAttribute. It keeps the name under which it was
// created, because messages and direct rooms refer to that name.
package ldapdir

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-ldap/ldap/v3"

	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/examples/chat/internal/store"
)

// client reads the directory. Each call has its own connection.
type client struct {
	settings.LdapSettings // with the defaults filled in
	tls                   *tls.Config
}

func newClient(c settings.LdapSettings) (*client, error) {
	c.UsernameAttribute = cmp.Or(c.UsernameAttribute, "uid")
	c.IdAttribute = cmp.Or(c.IdAttribute, c.UsernameAttribute)
	c.LoginIdAttribute = cmp.Or(c.LoginIdAttribute, c.UsernameAttribute)
	c.MaxPageSize = cmp.Or(c.MaxPageSize, 500)

	if c.ConnectionSecurity == settings.LDAPTLS {
		c.LdapPort = cmp.Or(c.LdapPort, 636)
	}
	c.LdapPort = cmp.Or(c.LdapPort, 389)

	config, err := c.TLS()
	return &client{c, config}, err
}

// entry is a user in the directory.
type entry struct {
	dn   string
	id   string // of the account; empty if IdAttribute is missing or may not be read
	name string // as the directory spells it
}

func (c *client) entryOf(e *ldap.Entry) entry {
	first := func(attribute string) string { // The values of an attribute have no order.
		if values := e.GetEqualFoldAttributeValues(attribute); len(values) > 0 {
			return slices.Min(values)
		}
		return ""
	}

	id := first(c.IdAttribute)
	if strings.EqualFold(c.IdAttribute, c.UsernameAttribute) { // Another attribute may be binary.
		id = strings.ToLower(id)
	}
	if id != "" {
		id = store.LDAPAccountID(id)
	}
	return entry{e.DN, id, first(c.UsernameAttribute)}
}

// session calls fn with a connection that is bound as BindUsername and breaks when ctx ends.
func (c *client) session(ctx context.Context, fn func(*ldap.Conn) error) (err error) {
	addr := net.JoinHostPort(c.LdapServer, strconv.Itoa(c.LdapPort))
	defer func() {
		if err != nil && !errors.Is(err, ErrWrongPassword) {
			err = fmt.Errorf("LDAP server %s: %w", addr, cmp.Or(ctx.Err(), err))
		}
	}()

	timeout := time.Duration(c.QueryTimeout) * time.Second
	socket, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer socket.Close()
	defer context.AfterFunc(ctx, func() { socket.Close() })()

	_ = socket.SetDeadline(time.Now().Add(timeout)) // The library does not bound a TLS handshake.
	stream := socket
	if c.ConnectionSecurity == settings.LDAPTLS {
		secure := tls.Client(socket, c.tls)
		if err := secure.Handshake(); err != nil {
			return fmt.Errorf("TLS failed (%w): check LdapPort and CAFile", err)
		}
		stream = secure
	}

	conn := ldap.NewConn(stream, stream != socket)
	conn.SetTimeout(timeout)
	conn.Start()
	defer conn.Close()
	if c.ConnectionSecurity == settings.LDAPStartTLS {
		if err := conn.StartTLS(c.tls); err != nil {
			return fmt.Errorf("STARTTLS failed (%w): check LdapPort and CAFile", err)
		}
	}
	_ = socket.SetDeadline(time.Time{})

	if c.BindUsername != "" {
		if err := conn.Bind(c.BindUsername, c.BindPassword); err != nil {
			return fmt.Errorf("the bind failed (%w): check BindUsername, BindPassword and ConnectionSecurity", err)
		}
	}
	return fn(conn)
}

// request searches for the users that also match a condition.
func (c *client) request(condition string) *ldap.SearchRequest {
	return &ldap.SearchRequest{
		BaseDN:     c.BaseDN,
		Scope:      ldap.ScopeWholeSubtree,
		Filter:     "(&(" + condition + ")" + c.Filter() + ")",
		Attributes: []string{c.IdAttribute, c.UsernameAttribute, c.LoginIdAttribute},
	}
}

// noUsers matches the referrals that Active Directory returns for every search of a whole domain.
var noUsers = regexp.MustCompile(`(?i)^ldaps?://[^/]*/(DC=(Domain|Forest)DnsZones|CN=Configuration),`)

// users returns all users, and the parts of the directory that other servers hold.
func (c *client) users(ctx context.Context) (list []entry, referrals []string, err error) {
	err = c.session(ctx, func(conn *ldap.Conn) error {
		result, err := conn.SearchWithPaging(c.request(c.UsernameAttribute+"=*"), uint32(c.MaxPageSize))
		if err != nil {
			return fmt.Errorf("the search failed (%w): check BaseDN, MaxPageSize and the server's limits for BindUsername", err)
		}
		for _, e := range result.Entries {
			list = append(list, c.entryOf(e))
		}
		referrals = slices.DeleteFunc(result.Referrals, noUsers.MatchString)
		return nil
	})
	return list, referrals, err
}

// referred returns those of the distinguished names that another server holds. The URL of a referral
// cannot tell that, because it has the name that the branch has there.
func (c *client) referred(ctx context.Context, dns []string) (found map[string]bool, err error) {
	found = map[string]bool{}
	base, _ := ldap.ParseDN(c.BaseDN) // The settings are valid.
	err = c.session(ctx, func(conn *ldap.Conn) error {
		for _, dn := range dns {
			if name, err := ldap.ParseDN(dn); err == nil && !base.AncestorOfFold(name) {
				continue // BaseDN has left it out since.
			}
			_, err := conn.Search(&ldap.SearchRequest{BaseDN: dn, Filter: "(objectClass=*)", Attributes: []string{"1.1"}})
			if ldap.IsErrorWithCode(err, ldap.ErrorNetwork) {
				return err
			}
			// Any other error leaves open whether the entry exists, as a referral does.
			found[dn] = err != nil && !ldap.IsErrorWithCode(err, ldap.LDAPResultNoSuchObject)
		}
		return nil
	})
	return found, err
}

// authenticate returns the entry whose LoginIdAttribute is login, if the password is its own.
func (c *client) authenticate(ctx context.Context, login, password string) (found entry, err error) {
	if login == "" || password == "" { // A bind without a password is anonymous, and succeeds.
		return entry{}, ErrWrongPassword
	}
	err = c.session(ctx, func(conn *ldap.Conn) error {
		result, err := conn.Search(c.request(c.LoginIdAttribute + "=" + ldap.EscapeFilter(login)))
		if err != nil {
			return fmt.Errorf("the search failed (%w): check BaseDN", err)
		}

		// The directory also matches other spellings, each of which would have its own rate limit.
		spelledSo := func(value string) bool { return strings.ToLower(value) == login }
		if len(result.Entries) != 1 ||
			!slices.ContainsFunc(result.Entries[0].GetEqualFoldAttributeValues(c.LoginIdAttribute), spelledSo) {
			return ErrWrongPassword
		}

		found = c.entryOf(result.Entries[0])
		err = conn.Bind(found.dn, password)
		// Servers differ in the code for a locked account, or one without a password.
		if ldap.IsErrorAnyOf(err, ldap.LDAPResultInvalidCredentials, ldap.LDAPResultInappropriateAuthentication,
			ldap.LDAPResultConstraintViolation, ldap.LDAPResultUnwillingToPerform) {
			return ErrWrongPassword
		}
		return err
	})
	return found, err
}
