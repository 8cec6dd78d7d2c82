package config_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/config"
)

// userAndPassword encodes its secret field within a text.
type userAndPassword struct {
	user     string
	password string `nines:"secret"`
}

func (u userAndPassword) MarshalText() ([]byte, error) { return []byte(u.user + "/" + u.password), nil }

func (u *userAndPassword) UnmarshalText(b []byte) error {
	u.user, u.password, _ = strings.Cut(string(b), "/")
	return nil
}

// redacted keeps itself out of logs, as types for secrets often do.
type redacted struct{ text string }

func (redacted) MarshalText() ([]byte, error) { return []byte("[redacted]"), nil }

func (r *redacted) UnmarshalText(b []byte) error {
	r.text = string(b)
	return nil
}

type account struct {
	Host     string
	Password redacted `nines:"secret"`
}

type secretKinds struct {
	Mail struct {
		Token    `nines:"secret"`
		Raw      json.RawMessage   `nines:"secret"`
		Any      map[string]any    `nines:"secret"`
		Keys     map[string]string `nines:"secret"`
		Bytes    []byte            `nines:"secret"`
		PIN      int               `nines:"secret"`
		Redacted redacted          `nines:"secret"`
		Opaque   userAndPassword
		Opaques  []*userAndPassword
		Pointer  []struct{ *Login }
		Accounts []account
		Port     int
	}
}

// secretFiles are the members of the section, with a verb in place of the secret.
var secretFiles = map[string]string{
	"embedded":         `"Text": "%s"`,
	"raw":              `"Raw": {"a": [{"b": "%s"}]}`,
	"any":              `"Any": {"a": {"b": ["%s"]}}`,
	"key":              `"Keys": {"%s": "ann"}`,
	"number":           `"PIN": %s`,
	"redacted":         `"Redacted": "%s"`,
	"opaque":           `"Opaque": "ann/%s"`,
	"opaque in a list": `"Opaques": ["ann/%s"]`,
	"embedded pointer": `"Pointer": [{"Password": "%s"}]`,
	"redacted field":   `"Accounts": [{"Host": "mx", "Password": "%s"}]`,
}

func openKinds(t *testing.T, file string, env ...string) *config.Store[secretKinds] {
	t.Helper()
	s, err := config.Open(t.Context(), config.Config[secretKinds]{Logger: quiet, Path: file, EnvPrefix: "APP_", Env: append(env, "OTHER=1")})
	require.NoError(t, err)
	return s
}

func TestNoKindOfSecretIsShownLoggedOrHashed(t *testing.T) {
	const secret, other = "1234567890123456", "6543210987654321"
	for name, format := range secretFiles {
		with := func(secret string) *config.Store[secretKinds] {
			return openKinds(t, path(t, fmt.Sprintf(`{"Mail": {`+format+`}}`, secret)))
		}

		s := with(secret)
		require.NotContains(t, fmt.Sprint(s.Settings()), secret, name)
		require.Contains(t, s.Secrets(), secret, name)
		require.Equal(t, with(other).Hash(), s.Hash(), name)
	}

	s := openKinds(t, path(t, `{"Mail": {"Bytes": "aHVudGVyMg==", "Keys": {"password": "x"}}}`))
	require.Subset(t, s.Secrets(), []string{"aHVudGVyMg==", "hunter2"})
	require.NotContains(t, s.Secrets(), "password")
}

func TestSecretThatRedactsItselfIsNeverOverwritten(t *testing.T) {
	file := path(t, `{"Mail": {"Accounts": [{"Host": "mx", "Password": "from the file"}]}}`)
	s := openKinds(t, file, "APP_MAIL_REDACTED=from the environment")
	requireIntact := func(c *secretKinds) {
		require.Equal(t, "from the environment", c.Mail.Redacted.text)
		require.Equal(t, []account{{"mx", redacted{"from the file"}}}, c.Mail.Accounts)
	}
	requireIntact(s.Get())

	require.NoError(t, s.Save(t.Context(), func(c *secretKinds) error {
		requireIntact(c)
		c.Mail.Port = 25
		return nil
	}, nil))

	for _, change := range []func(*account){
		func(a *account) { a.Host = "other" },
		func(a *account) { a.Password.text = "other" },
	} {
		err := s.Save(t.Context(), func(c *secretKinds) error { change(&c.Mail.Accounts[0]); return nil }, nil)
		require.ErrorContains(t, err, "Mail.Accounts cannot be saved")
	}

	requireIntact(s.Get())
	requireIntact(openKinds(t, file, "APP_MAIL_REDACTED=from the environment").Get())
}

func TestDurationNeedsItsUnitInAnyLayout(t *testing.T) {
	const layout = "{\n  \"Service\": {\n    \"Timeout\": %d\n  }\n}\n"
	for _, number := range []int{86400, 2592000} {
		_, err := openTyped(t, path(t, fmt.Sprintf(layout, number)))
		require.ErrorContains(t, err, "without a unit")
	}

	// Save writes a unit where one is needed, so a number beside its version file was typed.
	file := path(t, `{"Service": {"Timeout": "500us"}}`)
	s, err := openTyped(t, file)
	require.NoError(t, err)
	require.NoError(t, s.Save(t.Context(), func(c *typed) error { c.Port = 1; return nil }, nil))
	require.Contains(t, read(t, file), `"500µs"`)

	write(t, file, fmt.Sprintf(layout, 86400))
	_, err = openTyped(t, file)
	require.ErrorContains(t, err, "without a unit")

	// Earlier releases saved every duration as a number, also those that the Save did not change.
	write(t, file+".version", `{"Version": {"Number": 1, "By": "alone"}, "Changes": {"port": 1}}`)
	s, err = openTyped(t, file)
	require.NoError(t, err)
	require.Equal(t, 86400*time.Nanosecond, s.Get().Service.Timeout)
}
