package settings_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/settings"
)

func TestLdapSettings(t *testing.T) {
	const valid = `{"LdapSettings": {"Enable": true, "LdapServer": "::1", "BaseDN": "dc=example", "EmailAttribute": "mail"}}`
	for variable, refused := range map[string]string{
		"USERFILTER=objectClass=person": "",
		"ENABLESYNC=false":              "",
		"USERFILTER=(a=b))(":            "UserFilter",
		"USERFILTR=(a=b)":               "did you mean UserFilter?",
		"GUESTFILTER=(a=b)":             "GuestFilter",
		"LDAPSERVER=ldap://localhost":   "LdapServer",
		"LDAPPORT=70000":                "LdapPort",
		"BASEDN=people":                 "BaseDN",
		"BINDUSERNAME=cn=chat":          "BindPassword",
		"CONNECTIONSECURITY=SSL":        "ConnectionSecurity",
		"IDATTRIBUTE=uid=*":             "IdAttribute",
		"SYNCINTERVALMINUTES=0":         "SyncIntervalMinutes",
	} {
		_, _, err := open(write(t, valid), anyDatabase, "NINES_LDAPSETTINGS_"+variable)
		if refused == "" {
			require.NoError(t, err, variable)
		} else {
			require.ErrorContains(t, err, refused, variable)
		}
		_, _, err = open(write(t, "{}"), anyDatabase, "NINES_LDAPSETTINGS_"+variable)
		require.NoError(t, err, "the section is not validated while it is off")
	}
}

func TestLdapNeedsEncryptionExceptOnLoopback(t *testing.T) {
	for server, loopback := range map[string]bool{
		"localhost": true, "127.0.0.1": true, "127.0.1.1": true, "::1": true,
		"ldap.example.com": false, "localhost.example.com": false, "192.0.2.1": false,
	} {
		for _, security := range []string{"", "none", "TLS", "STARTTLS"} {
			text := fmt.Sprintf(`{"LdapSettings": {"Enable": true, "BaseDN": "dc=a", "LdapServer": %q, "ConnectionSecurity": %q}}`,
				server, security)
			_, _, err := open(write(t, text), anyDatabase)
			if loopback || security != "" {
				require.NoError(t, err, text)
			} else {
				require.ErrorContains(t, err, "LdapSettings.ConnectionSecurity is empty", text)
			}
		}
	}
}

// Earlier releases ignore these sections, and must not report a difference during an upgrade.
func TestIntegrationsThatAreOffKeepTheHash(t *testing.T) {
	hash := func(text string) string {
		conf, err := settings.Source{Path: write(t, text), Env: []string{anyDatabase}}.Open(slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		return conf.Hash()
	}
	require.Equal(t, hash(`{}`), hash(`{
		"LdapSettings": {"Enable": false, "EnableSync": false, "LdapPort": 389, "BindPassword": "x", "Other": 1},
		"ElasticsearchSettings": {"ConnectionUrl": "http://localhost:9200", "Password": "changeme", "Sniff": true},
		"MessageExportSettings": {"ExportFormat": "actiance"}}`))
	const on = `{"LdapSettings": {"Enable": true, "LdapServer": "localhost", "BaseDN": `
	require.NotEqual(t, hash(on+`"dc=a"}}`), hash(on+`"dc=b"}}`))
}

// Earlier releases ignored these settings, whatever their type.
func TestWrongTypesOfOnceIgnoredSettings(t *testing.T) {
	for _, text := range []string{
		`{"LdapSettings": {"Enable": "false", "LdapPort": "389", "BindPassword": 1234}}`,
		`{"LdapSettings": [], "ElasticsearchSettings": ""}`,
		`{"ElasticsearchSettings": {"EnableIndexing": 0, "BatchSize": "1000", "ConnectionUrl": ["a"]}}`,
		`{"LogSettings": {"EnableFile": "false", "FileLevel": 3, "FileJson": "", "FileLocation": false}}`,
		`{"MessageExportSettings": {"ExportFormat": 1}}`,
	} {
		cfg, accepted, err := open(write(t, text), anyDatabase, "NINES_LDAPSETTINGS_QUERYTIMEOUT=")
		require.NoError(t, err, text)
		require.Greater(t, len(accepted), 1, text)
		require.Equal(t, settings.Default().LdapSettings, cfg.LdapSettings, text)
		require.Equal(t, settings.Default().LogSettings, cfg.LogSettings, text)
	}
	const on = `"Enable": true, "LdapServer": "localhost", "BaseDN": "dc=a", `
	for members, refused := range map[string]string{
		`"Enable": "true"`:           "LdapSettings.Enable",
		on + `"UserFilter": ["a=b"]`: "LdapSettings.UserFilter has a value of the wrong type",
	} {
		_, _, err := open(write(t, `{"LdapSettings": {`+members+`}}`), anyDatabase)
		require.ErrorContains(t, err, refused)
	}
}

// Allocations stand for the work, whose duration depends on the machine's load.
func TestManyUnknownKeysAreCheap(t *testing.T) {
	const keys = 2000
	var members strings.Builder
	for i := range keys {
		fmt.Fprintf(&members, `, "k%d": 0`, i)
	}
	log := slog.New(slog.DiscardHandler)
	for _, on := range []bool{true, false} {
		src := settings.Source{Env: []string{anyDatabase}, Path: write(t, fmt.Sprintf(
			`{"LdapSettings": {"Enable": %t, "LdapServer": "localhost", "BaseDN": "dc=a"%s}}`, on, &members))}
		allocations := testing.AllocsPerRun(1, func() {
			store, err := src.Open(log)
			if on {
				require.ErrorContains(t, err, "k1999 is not known")
				return
			}
			require.NoError(t, err)
			settings.LogIgnored(log, store)
		})
		require.Less(t, allocations/keys, 100.0, "Enable: %t", on)
	}
}
