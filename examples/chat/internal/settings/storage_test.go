package settings_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/settings"
)

func TestValidateOfS3(t *testing.T) {
	for want, change := range map[string]func(*settings.FileSettings){
		`FileSettings.AmazonS3Bucket "" is empty`:                                         func(f *settings.FileSettings) { f.AmazonS3Bucket = "" },
		`FileSettings.AmazonS3Endpoint "host/" is not an address`:                         func(f *settings.FileSettings) { f.AmazonS3Endpoint = "https://me:secret@host/" },
		`FileSettings.AmazonS3SecretAccessKey "" is empty though AmazonS3AccessKeyId`:     func(f *settings.FileSettings) { f.AmazonS3AccessKeyId = "id" },
		`FileSettings.AmazonS3AccessKeyId "" is empty though AmazonS3SecretAccessKey`:     func(f *settings.FileSettings) { f.AmazonS3SecretAccessKey = "secret" },
		`FileSettings.AmazonS3PathPrefix "../x" is no beginning of a key`:                 func(f *settings.FileSettings) { f.AmazonS3PathPrefix = "../x" },
		`FileSettings.AmazonS3RequestTimeoutMilliseconds "0" is out of bounds`:            func(f *settings.FileSettings) { f.AmazonS3RequestTimeoutMilliseconds = 0 },
		`FileSettings.AmazonS3UploadPartSizeBytes "1000" is out of bounds: use 5242880 t`: func(f *settings.FileSettings) { f.AmazonS3UploadPartSizeBytes = 1000 },
	} {
		cfg := settings.Default()
		cfg.SqlSettings.DriverName, cfg.SqlSettings.DataSource = "sqlite", "file:x.db"
		cfg.FileSettings.DriverName, cfg.FileSettings.AmazonS3Bucket = "amazons3", "chat"
		require.NoError(t, cfg.Validate())
		change(&cfg.FileSettings)
		require.ErrorContains(t, cfg.Validate(), want)
		require.NotContains(t, cfg.Validate().Error(), "secret@")
	}
}
