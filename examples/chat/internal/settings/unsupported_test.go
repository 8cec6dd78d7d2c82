package settings_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const anyDatabase = "NINES_SQLSETTINGS_DATASOURCE=x"

func TestUnsupportedProtectionIsRefused(t *testing.T) {
	for _, c := range []struct{ name, harmless, unsafe string }{
		{"ServiceSettings.ConnectionSecurity", `""`, `"TLS"`},
		{"ServiceSettings.UseLetsEncrypt", `false`, `true`},
		{"ServiceSettings.EnforceMultifactorAuthentication", `false`, `"True"`},
		{"ServiceSettings.SessionLengthWebInHours", `4320`, `8`},
		{"ServiceSettings.SessionLengthWebInDays", `30`, `1`},
		{"ServiceSettings.SessionIdleTimeoutInMinutes", `0`, `15`},
		{"ServiceSettings.MaximumLoginAttempts", `10`, `3`},
		{"TeamSettings.EnableUserCreation", `true`, `false`},
		{"TeamSettings.EnableOpenServer", `true`, `false`},
		{"TeamSettings.RestrictCreationToDomains", `""`, `"example.com"`},
		{"EmailSettings.EnableSignUpWithEmail", `true`, `"no"`},
		{"SamlSettings.Enable", `false`, `true`},
		{"PasswordSettings.MinimumLength", `8`, `12`},
		{"PasswordSettings.Symbol", `false`, `true`},
		{"FileSettings.EnableFileAttachments", `true`, `false`},
		{"DataRetentionSettings.EnableFileDeletion", `false`, `true`},
		{"ComplianceSettings.Enable", `false`, `true`},
	} {
		t.Run(c.name, func(t *testing.T) {
			section, key, _ := strings.Cut(c.name, ".")
			file := func(value string) string {
				return write(t, fmt.Sprintf(`{%q: {%q: %s}}`, section, strings.ToLower(key), value))
			}
			variable := func(value string) string {
				return strings.ToUpper("NINES_"+section+"_"+key) + "=" + strings.Trim(value, `"`)
			}
			_, _, err := open(file(c.unsafe), anyDatabase)
			require.ErrorContains(t, err, c.name)
			_, _, err = open(file(c.harmless), anyDatabase, variable(c.unsafe))
			require.ErrorContains(t, err, c.name)
			_, _, err = open(file(c.unsafe), anyDatabase, variable(c.harmless))
			require.NoError(t, err)
			for _, value := range []string{c.harmless, "null"} {
				_, _, err = open(file(value), anyDatabase)
				require.NoError(t, err)
			}
		})
	}
}

func TestUnsupportedSettingDependsOnOthers(t *testing.T) {
	const deletion = `"DataRetentionSettings": {"EnableMessageDeletion": true, `
	const gossip = `"ClusterSettings": {"EnableExperimentalGossipEncryption": true`
	for text, refused := range map[string]string{
		deletion + `"EnableFileDeletion": true}`:                              "",
		deletion + `"EnableFileDeletion": true, "FileRetentionHours": 8760}`:  "",
		deletion + `"EnableFileDeletion": true, "FileRetentionHours": 61320}`: "FileRetentionHours",
		deletion + `"EnableFileDeletion": true, "FileRetentionDays": 30}`:     "FileRetentionDays",
		deletion + `"FileRetentionDays": 3650}`:                               "FileRetentionDays",
		deletion + `"MessageRetentionDays": 30, "FileRetentionDays": 365}`:    "",
		deletion + `"MessageRetentionHours": -1}`:                             "MessageRetentionHours",

		gossip + `}`: "",
		gossip + `, "EnableGossipEncryption": false}`: "EnableExperimentalGossipEncryption",

		`"MessageExportSettings": {"ExportFormat": "globalrelay"}`:                       "",
		`"MessageExportSettings": {"ExportFormat": "globalrelay", "EnableExport": true}`: "ExportFormat",
	} {
		_, _, err := open(write(t, "{"+text+"}"), anyDatabase)
		if refused == "" {
			require.NoError(t, err, text)
		} else {
			require.ErrorContains(t, err, refused, text)
		}
	}
}
