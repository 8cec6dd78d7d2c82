package settings

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/nines-go/nines/cluster/config"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/dirstore"
	"github.com/nines-go/nines/filestore/s3store"
)

// Values of FileSettings.DriverName.
const (
	DriverLocal = "local"
	DriverS3    = "amazons3"
)

// Bounds of the part size of S3, in bytes.
const (
	minPart = 5 << 20
	maxPart = 5 << 30
)

// Validate reports all invalid values together.
func (f *FileSettings) Validate() error {
	var errs []error
	f.validate(func(setting, value, remedy string) {
		errs = append(errs, fmt.Errorf("%s %s: %s", setting, value, remedy))
	})
	return errors.Join(errs...)
}

func (f *FileSettings) validate(bad reportFunc) {
	if f.DedicatedExportStore {
		exports := f.exports()
		exports.validate(func(setting, value, remedy string) { bad(exportName(setting), value, remedy) })
	}

	switch f.DriverName {
	case DriverLocal:
		if f.Directory == "" {
			bad("FileSettings.Directory", quote("")+" is empty", "give a directory that all servers share")
		}
	case DriverS3:
		f.validateS3(bad)
	default:
		bad("FileSettings.DriverName", quote(f.DriverName)+" is not known", "use local or amazons3")
	}

	if f.MaxFileSize < 1 {
		bad("FileSettings.MaxFileSize", quote(strconv.FormatInt(f.MaxFileSize, 10))+" is too small", "give a number of bytes")
	}
}

func (f *FileSettings) validateS3(bad reportFunc) {
	if f.AmazonS3Bucket == "" {
		bad("FileSettings.AmazonS3Bucket", quote("")+" is empty", "give the name of a bucket that all servers share")
	}
	if u, err := url.Parse("x://" + f.AmazonS3Endpoint); f.AmazonS3Endpoint != "" && (err != nil || u.Host != f.AmazonS3Endpoint) {
		bad("FileSettings.AmazonS3Endpoint", quote(f.AmazonS3Endpoint[strings.LastIndex(f.AmazonS3Endpoint, "@")+1:])+" is not an address",
			`write it as "host" or "host:port", without https://; AmazonS3SSL turns TLS on and off`)
	}

	if (f.AmazonS3AccessKeyId == "") != (f.AmazonS3SecretAccessKey == "") {
		missing := "AmazonS3SecretAccessKey"
		there := "AmazonS3AccessKeyId"
		if f.AmazonS3AccessKeyId == "" {
			missing, there = there, missing
		}
		bad("FileSettings."+missing, quote("")+" is empty though "+there+" is not", "give both, or neither where the machine's role opens the bucket")
	}

	if prefix := strings.Trim(f.AmazonS3PathPrefix, "/"); prefix != "" && filestore.CheckKey(prefix) != nil {
		bad("FileSettings.AmazonS3PathPrefix", quote(f.AmazonS3PathPrefix)+" is no beginning of a key", `write it as "chat" or "some/where"`)
	}
	if ms := f.AmazonS3RequestTimeoutMilliseconds; ms < 100 || ms > time.Hour.Milliseconds() {
		bad("FileSettings.AmazonS3RequestTimeoutMilliseconds", quote(strconv.FormatInt(ms, 10))+" is out of bounds", "use 100 to 3600000, such as 30000")
	}
	if n := f.AmazonS3UploadPartSizeBytes; n < minPart || n > maxPart {
		bad("FileSettings.AmazonS3UploadPartSizeBytes", quote(strconv.FormatInt(n, 10))+" is out of bounds", "use 5242880 to 5368709120")
	}
}

// exports returns the settings of the dedicated export store, under the names without the prefix.
func (f *FileSettings) exports() *FileSettings {
	return &FileSettings{
		DriverName:                         f.ExportDriverName,
		Directory:                          f.ExportDirectory,
		MaxFileSize:                        1,
		AmazonS3AccessKeyId:                f.ExportAmazonS3AccessKeyId,
		AmazonS3SecretAccessKey:            f.ExportAmazonS3SecretAccessKey,
		AmazonS3Bucket:                     f.ExportAmazonS3Bucket,
		AmazonS3PathPrefix:                 f.ExportAmazonS3PathPrefix,
		AmazonS3Region:                     f.ExportAmazonS3Region,
		AmazonS3Endpoint:                   f.ExportAmazonS3Endpoint,
		AmazonS3SSL:                        f.ExportAmazonS3SSL,
		AmazonS3SignV2:                     f.ExportAmazonS3SignV2,
		AmazonS3SSE:                        f.ExportAmazonS3SSE,
		AmazonS3Trace:                      f.ExportAmazonS3Trace,
		AmazonS3StorageClass:               f.ExportAmazonS3StorageClass,
		AmazonS3RequestTimeoutMilliseconds: f.ExportAmazonS3RequestTimeoutMilliseconds,
		AmazonS3UploadPartSizeBytes:        f.ExportAmazonS3UploadPartSizeBytes,
	}
}

// exportName adds the prefix of the export store to the settings that a text names.
func exportName(text string) string {
	return strings.ReplaceAll(text, "FileSettings.", "FileSettings.Export")
}

// AboutExports makes an error about the result of Stores name the settings of the export store.
func AboutExports(err error) error {
	if err == nil {
		return nil
	}
	return errors.New(exportName(err.Error()))
}

// Stores returns the settings of the two stores that a server opens, without those that do not
// affect the opening. exports is zero unless exports are on and have a dedicated store.
func (c *Config) Stores() (uploads, exports FileSettings) {
	own := func(f *FileSettings) FileSettings {
		if f.DriverName != DriverS3 {
			return FileSettings{DriverName: f.DriverName, Directory: f.Directory}
		}
		var bucket FileSettings
		for field, value := range reflect.ValueOf(*f).Fields() {
			if field.Name == "DriverName" || strings.HasPrefix(field.Name, "AmazonS3") {
				reflect.ValueOf(&bucket).Elem().FieldByIndex(field.Index).Set(value)
			}
		}
		return bucket
	}

	if c.MessageExportSettings.EnableExport && c.FileSettings.DedicatedExportStore {
		exports = own(c.FileSettings.exports())
	}
	return own(&c.FileSettings), exports
}

// OpenExports opens the store of exports. files is the store of uploads.
func (f *FileSettings) OpenExports(ctx context.Context, files *filestore.Store, log *slog.Logger) (*filestore.Store, error) {
	if !f.DedicatedExportStore {
		return files.Sub("export")
	}
	s, err := f.exports().Open(ctx, log)
	return s, AboutExports(err)
}

// OpenFiles opens the store that the configuration's FileSettings describe. The other sections may
// be empty.
func (src Source) OpenFiles(ctx context.Context, log *slog.Logger, readOnly bool) (*filestore.Store, error) {
	settings, err := src.open(config.Config[Config]{
		Logger:   log,
		Validate: func(c *Config) error { return c.FileSettings.Validate() },
	})
	if err != nil {
		return nil, err
	}
	return settings.Get().FileSettings.open(ctx, log, readOnly)
}

// Open opens the store. The settings must have passed Validate. Its errors name the setting,
// without secrets.
func (f *FileSettings) Open(ctx context.Context, log *slog.Logger) (*filestore.Store, error) {
	return f.open(ctx, log, false)
}

func (f *FileSettings) open(ctx context.Context, log *slog.Logger, readOnly bool) (*filestore.Store, error) {
	if f.DriverName != DriverS3 {
		s, err := dirstore.Open(ctx, dirstore.Config{Dir: f.Directory, ReadOnly: readOnly})
		if err != nil {
			err = fmt.Errorf("FileSettings.Directory %q cannot be used (%w): give a directory that this process may write and that all servers share", f.Directory, err)
		}
		return s, err
	}

	cfg := s3store.Config{
		Bucket:         f.AmazonS3Bucket,
		Prefix:         strings.Trim(f.AmazonS3PathPrefix, "/"),
		Endpoint:       f.AmazonS3Endpoint,
		Region:         f.AmazonS3Region,
		AccessKey:      f.AmazonS3AccessKeyId,
		SecretKey:      f.AmazonS3SecretAccessKey,
		NoTLS:          !f.AmazonS3SSL,
		SignV2:         f.AmazonS3SignV2,
		StorageClass:   f.AmazonS3StorageClass,
		PartSize:       f.AmazonS3UploadPartSizeBytes,
		RequestTimeout: time.Duration(f.AmazonS3RequestTimeoutMilliseconds) * time.Millisecond,
		Logger:         log,
	}
	if f.AmazonS3SSE {
		cfg.SSE = "s3"
	}
	if f.AmazonS3Trace {
		cfg.Trace = slog.NewLogLogger(log.Handler(), slog.LevelInfo).Writer()
	}

	s, err := s3store.Open(ctx, cfg)
	switch {
	case err == nil:
		return s, nil
	case errors.Is(err, s3store.ErrCredentials):
		return nil, fmt.Errorf("FileSettings.AmazonS3AccessKeyId is refused (%w): give keys that may list, read, write and delete there", err)
	case errors.Is(err, s3store.ErrBucket):
		return nil, fmt.Errorf("FileSettings.AmazonS3Bucket %q cannot be found (%w): create it, or correct its name or AmazonS3Region", f.AmazonS3Bucket, err)
	case errors.Is(err, s3store.ErrUnreachable):
		return nil, fmt.Errorf("FileSettings.AmazonS3Endpoint %q does not answer (%w): start that server, or correct the address; AmazonS3SSL is %t", f.AmazonS3Endpoint, err, f.AmazonS3SSL)
	}
	return nil, fmt.Errorf("FileSettings.AmazonS3Bucket %q cannot be used (%w): correct the AmazonS3 settings", f.AmazonS3Bucket, err)
}
