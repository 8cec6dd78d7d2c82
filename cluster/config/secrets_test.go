package config_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/config"
)

func TestSecretsHaveTheWholePassword(t *testing.T) {
	for source, password := range map[string]string{
		`host=db password=x&Kq7Zr2vW`:           `x&Kq7Zr2vW`,
		`host=db password = 'Kq7\'Zr 2vW'`:      `Kq7'Zr 2vW`,
		`host=db sslpassword=Kq7Zr2vW`:          `Kq7Zr2vW`,
		`app:Kq7Zr2vW@/db`:                      `Kq7Zr2vW`,
		`postgres://app:Kq7%23Zr2vW@db/app`:     `Kq7#Zr2vW`,
		`mongodb://app:Kq7Zr2vW@db/app`:         `Kq7Zr2vW`,
		`Server=db;Password=Kq7Zr2vW;Port=1433`: `Kq7Zr2vW`,
	} {
		require.Contains(t, open(t, "", "APP_SQLSETTINGS_DATASOURCE="+source).Secrets(), password)
	}
}

func TestSecretsWithoutAPasswordAreNotSplit(t *testing.T) {
	for _, secret := range []string{"Kq7Zr2vWKq7Zr2vW==", "Kq7keyZr2vW=", "host=db user=app", "two words"} {
		require.Equal(t, []string{secret}, open(t, "", "APP_SQLSETTINGS_DATASOURCE="+secret).Secrets())
	}
}

type Login struct {
	Password string `nines:"secret"`
}

type hiddenLogin struct {
	Password string `nines:"secret"`
}

type Token struct{ Text string }

type Chain struct {
	*Chain
	Login
}

type embedding struct {
	Servers struct {
		Value   []struct{ Login }
		Pointer []struct{ *Login }
		Private map[string]struct{ hiddenLogin }
		Tagged  []struct {
			Token `nines:"secret"`
		}
		Cycle []Chain
	}
}

func openEmbedding(t *testing.T) *config.Store[embedding] {
	s, err := config.Open(t.Context(), config.Config[embedding]{Logger: quiet, Path: path(t, `{"Servers": {
		"Value": [{"Password": "pw-value"}],
		"Pointer": [{"Password": "pw-pointer"}],
		"Private": {"a": {"Password": "pw-private"}},
		"Tagged": [{"Text": "pw-tagged"}],
		"Cycle": [{"Password": "pw-cycle"}]}}`)})
	require.NoError(t, err)
	return s
}

func TestSecretsOfEmbeddedStructsAreMasked(t *testing.T) {
	settings := openEmbedding(t).Settings()
	require.Len(t, settings, 5)
	for _, s := range settings {
		assert.Contains(t, s.Value, `"(secret)"`, s.Name)
		assert.NotContains(t, s.Value, "pw-", s.Name)
	}
}

func TestSecretsOfEmbeddedStructsAreListed(t *testing.T) {
	want := []string{"pw-cycle", "pw-pointer", "pw-private", "pw-tagged", "pw-value"}
	require.Equal(t, want, openEmbedding(t).Secrets())
}

// opaqueLogin encodes its unexported field itself.
type opaqueLogin struct {
	password string `nines:"secret"`
}

func (l opaqueLogin) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]string{"password": l.password})
}

func (l *opaqueLogin) UnmarshalJSON(b []byte) error {
	var fields map[string]string
	err := json.Unmarshal(b, &fields)
	l.password = fields["password"]
	return err
}

func TestSecretsInUnexportedFieldsAreMaskedAndListed(t *testing.T) {
	type settings struct {
		Whole opaqueLogin `nines:"secret"`
		List  []struct {
			Key   string `nines:"secret"`
			Login opaqueLogin
		}
	}
	s, err := config.Open(t.Context(), config.Config[settings]{Logger: quiet, Path: path(t, `{
		"Whole": {"password": "pw-whole"},
		"List": [{"Login": {"password": "pw-list"}}]}`)})
	require.NoError(t, err)

	assert.Equal(t, []string{"pw-list", "pw-whole"}, s.Secrets())
	for _, setting := range s.Settings() {
		assert.NotContains(t, setting.Value, "pw-", setting.Name)
	}
}

func TestErrorsOmitTheSecretsOfEmbeddedStructs(t *testing.T) {
	for name, cfg := range map[string]config.Config[embedding]{
		"file": {Path: path(t, `{"Servers": {"Private": {"a": {"Password": "pw-file", "Unknown": 1}}}}`)},
		"env":  {Path: path(t, "{}"), EnvPrefix: "APP_", Env: []string{`APP_SERVERS_PRIVATE={"a": {"Password": "pw-env"`}},
	} {
		cfg.Logger = quiet
		_, err := config.Open(t.Context(), cfg)
		require.Error(t, err, name)
		assert.NotContains(t, err.Error(), "pw-", name)
	}
}

func TestEmptySecretWithTheNameOfItsStructIsUnset(t *testing.T) {
	type Key struct{ Key string }
	type settings struct {
		List []struct {
			Key `nines:"secret"`
		}
	}
	s, err := config.Open(t.Context(), config.Config[settings]{Logger: quiet, Path: path(t, `{"List": [{}]}`)})
	require.NoError(t, err)
	require.Equal(t, `[{"Key":"(no secret)"}]`, s.Settings()[0].Value)
}

func TestOnlySecretInAnUnexportedFieldIsListed(t *testing.T) {
	type settings struct{ List []opaqueLogin }
	s, err := config.Open(t.Context(), config.Config[settings]{Logger: quiet, Path: path(t, `{"List": [{"password": "pw-list"}]}`)})
	require.NoError(t, err)
	require.Equal(t, []string{"pw-list"}, s.Secrets())
}
