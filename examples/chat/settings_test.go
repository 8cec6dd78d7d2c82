package main_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestConfigCheckComparesSecretsAndReadsTheEnvironment(t *testing.T) {
	t.Parallel()
	file := func(password string) string {
		path := filepath.Join(t.TempDir(), "chat.json")
		require.NoError(t, os.WriteFile(path, []byte(`{"ClusterSettings": {"Enable": true, "ClusterName": "c"},
			"SqlSettings": {"DataSource": "postgres://u:`+password+`@db/chat"}}`), 0o600))
		return path
	}
	env := []string{"NINES_CLUSTERSETTINGS_ENCRYPTIONKEYS=" + clusterKey}
	code, _, stderr := run(t, env, "config", "check", file("hunter1"), file("hunter1"))
	require.Zero(t, code, stderr)
	code, out, stderr := run(t, env, "config", "check", file("hunter1"), file("hunter2"))
	require.Equal(t, 1, code)
	require.Regexp(t, `SqlSettings.DataSource +\(secret 1\) +\(secret 2\)`, out)
	require.NotContains(t, out+stderr, "hunter")

	code, _, stderr = run(t, append(env, "NINES_CLUSTERSETTINGS_ADVERTISEADDRESS=0.0.0.0"), "config", "check", file("x"))
	require.Equal(t, 1, code, "serve refuses this address")
	require.Contains(t, stderr, `"0.0.0.0"`)
}

func TestConfigCheckRefusesWhatCannotWork(t *testing.T) {
	t.Parallel()
	const mysql, postgres = "u:hunter2@tcp(db:3306)/chat?charset=utf8mb4", "postgres://u:hunter2@db/chat"
	for want, cfg := range map[string]map[string]section{
		"SqlSettings.DataSource is for MySQL": {"SqlSettings": {"DataSource": mysql}},
		"SqlSettings.DataSource is a URL":     {"SqlSettings": {"DriverName": "mysql", "DataSource": postgres}},
		"SqlSettings.DataSourceReplicas[0] is for MySQL": {
			"SqlSettings": {"DataSource": postgres, "DataSourceReplicas": []string{mysql}},
		},
		`SiteURL has the path "/chat/"`: {
			"SqlSettings": {"DataSource": postgres}, "ServiceSettings": {"SiteURL": "https://example.com/chat/"},
		},
		`ExportFormat "actiance"`: {
			"SqlSettings": {"DataSource": postgres}, "MessageExportSettings": {"EnableExport": true, "ExportFormat": "actiance"},
		},
		"BatchSize has a value of the wrong type": {
			"SqlSettings": {"DataSource": postgres}, "ElasticsearchSettings": {"BatchSize": "10"},
		},
		"LogSettings.FileLevel": {"SqlSettings": {"DataSource": postgres}, "LogSettings": {"EnableFile": true, "FileLevel": "LOUD"}},
	} {
		code, out, stderr := run(t, nil, "config", "check", writeConfig(t, cfg))
		require.Equal(t, 1, code, want)
		require.Contains(t, stderr, want)
		require.NotContains(t, out+stderr, "hunter")
	}
	code, _, stderr := run(t, nil, "config", "check", writeConfig(t, map[string]section{
		"SqlSettings": {"DataSource": postgres}, "ServiceSettings": {"SiteURL": "https://example.com/"},
	}))
	require.Zero(t, code, stderr)
}
