package s3store

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/encrypt"

	"github.com/nines-go/nines/filestore"
)

const (
	amazon      = "s3.amazonaws.com"
	minPart     = 5 << 20 // S3's minimum for every part but the last
	maxPart     = 5 << 30
	defaultPart = 7 << 20 // two parts and the uncollected garbage stay below 32 MiB
	maxParts    = 10000

	dialTimeout = 5 * time.Second
	// slowTimeout applies to requests in which the server copies data before it responds. An
	// earlier retry would run the same copy twice at once.
	slowTimeout = 10 * time.Minute
)

// Config configures a store. Only Bucket is required.
type Config struct {
	// Bucket is the bucket's name. Required.
	Bucket string
	// Prefix is a folder that holds all keys, so that several stores can share a bucket.
	Prefix string
	// Endpoint is the server as host or host:port; default s3.amazonaws.com, which stands for the
	// dual-stack endpoint of the bucket's region.
	Endpoint string
	// PublicEndpoint is the URL at which browsers reach the server, such as
	// "https://files.example.com", without a path. It is used only for signed links. A proxy there
	// must pass the Host header on unchanged. The default is Endpoint.
	PublicEndpoint string
	// Region is the bucket's region. On Amazon S3, the default is the one that Endpoint names, or
	// else it is looked up. Elsewhere it is us-east-1.
	Region string

	// AccessKey and SecretKey sign requests. Temporary keys also need SessionToken. Without them
	// or Credentials, the store tries the environment (AWS_ACCESS_KEY_ID), the user's AWS files
	// and the IAM role (instance, container or web identity), in this order.
	AccessKey, SecretKey, SessionToken string
	// Credentials supplies keys that change, in place of AccessKey. See CredentialsFunc.
	Credentials CredentialsProvider

	// NoTLS uses plain HTTP. The secret key is never sent, but content is readable in transit.
	NoTLS bool
	// CAFile is a PEM file with certificate authorities to trust in addition to the system's.
	CAFile string
	// InsecureSkipVerify accepts any certificate. Use it only in tests.
	InsecureSkipVerify bool
	// PathStyle puts the bucket in the URL's path instead of its host name. By default the style
	// depends on Endpoint.
	PathStyle bool
	// SignV2 uses Signature Version 2, for old servers. The default Checksum is then "md5".
	SignV2 bool
	// CreateBucket creates the bucket if it does not exist.
	CreateBucket bool
	// ReadOnly opens the bucket without writing to it. Writes fail with filestore.ErrReadOnly.
	ReadOnly bool
	// NoNestingCheck saves the requests that precede each write on MinIO and SeaweedFS. Set it only
	// if no key is ever also the folder of another key: these servers would list only one of them.
	NoNestingCheck bool

	// SSE selects server-side encryption: "s3", "kms", or "" for the bucket's default. KMSKeyID is
	// the key for "kms"; "" selects the account's default key.
	SSE, KMSKeyID string
	// StorageClass of new objects, such as STANDARD_IA; default the bucket's.
	StorageClass string

	// Checksum protects uploads in transit: "sha256" (the default), "crc32c", "md5" or "none". MD5
	// is added if the server ignores the chosen checksum or the bucket requires MD5.
	Checksum string
	// PartSize is the size of the parts of a large upload: 5 MiB to 5 GiB, by default 7 MiB. Each
	// upload holds two parts in memory. Content of unknown size is limited to 10,000 parts, or 68
	// GiB by default. If the size is known, parts grow as needed.
	PartSize int64

	// RequestTimeout limits how long a request may stall and how long Open may take: 100 ms to 1
	// h, by default 30 s. Only the caller's context limits a transfer that makes progress. A
	// server-side copy or the completion of an upload may stall for ten minutes.
	RequestTimeout time.Duration
	// MaxRetries is the number of attempts for a request that fails temporarily: 1 to 20, by
	// default 5. A throttled attempt waits about a second longer, or for its Retry-After. These
	// waits add up to at most a third of RequestTimeout.
	MaxRetries int

	// Trace, if set, receives every request and response, without content or signatures.
	Trace io.Writer
	// Transport replaces the default transport. It must handle stalls and TLS settings itself.
	Transport http.RoundTripper
	// Logger receives the results of the tests in Open. The default is slog.Default().
	Logger *slog.Logger

	maxParts     int    // S3's limit on the parts of an upload; tests lower it
	roleEndpoint string // replaces the address of the machine's role in tests
}

// String returns the settings without the secrets.
func (c Config) String() string {
	return fmt.Sprintf("s3store.Config{Bucket:%q Prefix:%q Endpoint:%q Region:%q AccessKey:%q}", c.Bucket, c.Prefix, redact(c.Endpoint), c.Region, c.AccessKey)
}

// GoString is the same as String.
func (c Config) GoString() string { return c.String() }

// LogValue logs the result of String.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }

// complete fills in the defaults and reports all validation errors.
func (c *Config) complete() error {
	var errs []error
	bad := func(field string, value any, remedy string) {
		errs = append(errs, fmt.Errorf("s3store: Config.%s is %v: %s", field, value, remedy))
	}

	if c.Bucket == "" {
		errs = append(errs, errors.New("s3store: Config.Bucket is empty: give the bucket's name"))
	}
	c.Prefix = strings.TrimSuffix(c.Prefix, "/")
	if c.Prefix != "" {
		if err := filestore.CheckKey(c.Prefix); err != nil {
			errs = append(errs, fmt.Errorf("s3store: Config.Prefix: %w", err))
		} else if slashed := "/" + strings.ReplaceAll(c.Prefix, `\`, "/") + "/"; strings.Contains(slashed, "/../") {
			errs = append(errs, fmt.Errorf(`s3store: Config.Prefix: %w %q: some servers read a backslash as a slash: remove the ".."`,
				filestore.ErrInvalidKey, c.Prefix))
		}
	}

	if c.Endpoint == "" {
		c.Endpoint = amazon
	}
	if u, err := url.Parse("x://" + c.Endpoint); err != nil || u.Host != c.Endpoint || u.Hostname() == "" {
		bad("Endpoint", fmt.Sprintf("%q", redact(c.Endpoint)), "give host or host:port without https:// and without a path; NoTLS chooses plain HTTP")
	}
	if region := regionOf(c.Endpoint); region != "" && c.Region != "" && c.Region != region {
		bad("Region", fmt.Sprintf("%q", c.Region), "Endpoint is in "+region+": give the bucket's region in both, or remove one")
	}

	if (c.AccessKey == "") != (c.SecretKey == "") {
		errs = append(errs, errors.New("s3store: one of Config.AccessKey and SecretKey is empty: give both, or none for the machine's role"))
	}
	if c.Credentials != nil && c.AccessKey != "" {
		bad("Credentials", "set together with AccessKey", "use one of them")
	}

	if _, ok := c.publicURL(); c.PublicEndpoint != "" && !ok {
		bad("PublicEndpoint", fmt.Sprintf("%q", redact(c.PublicEndpoint)),
			"give a URL without a path, such as https://files.example.com")
	}
	if c.CAFile != "" && (c.NoTLS || c.InsecureSkipVerify || c.Transport != nil) {
		bad("CAFile", fmt.Sprintf("%q", c.CAFile),
			"it has no effect with NoTLS, InsecureSkipVerify or Transport: remove one")
	}

	if c.ReadOnly && c.CreateBucket {
		bad("CreateBucket", "set together with ReadOnly", "use one of them")
	}

	if c.SSE != "" && c.SSE != "s3" && c.SSE != "kms" {
		bad("SSE", fmt.Sprintf("%q", c.SSE), `use "s3", "kms" or nothing`)
	}
	if c.KMSKeyID != "" && c.SSE != "kms" {
		bad("KMSKeyID", fmt.Sprintf("%q", c.KMSKeyID), `set SSE to "kms" with it`)
	}

	switch c.Checksum {
	case "":
		c.Checksum = "sha256"
		if c.SignV2 {
			c.Checksum = "md5"
		}
	case "sha256", "crc32c":
		if c.SignV2 {
			bad("Checksum", fmt.Sprintf("%q", c.Checksum), `SignV2 goes with "md5" or "none"`)
		}
	case "md5", "none":
	default:
		bad("Checksum", fmt.Sprintf("%q", c.Checksum), `use "sha256", "crc32c", "md5" or "none"`)
	}

	if c.PartSize == 0 {
		c.PartSize = defaultPart
	}
	if c.PartSize < minPart || c.PartSize > maxPart {
		bad("PartSize", c.PartSize, "give 5 MiB (5242880) to 5 GiB, or 0 for 7 MiB")
	}
	if c.maxParts == 0 {
		c.maxParts = maxParts
	}

	if c.RequestTimeout == 0 {
		c.RequestTimeout = 30 * time.Second
	}
	if c.RequestTimeout < 100*time.Millisecond || c.RequestTimeout > time.Hour {
		bad("RequestTimeout", c.RequestTimeout, "give 100ms to 1h, or 0 for 30s")
	}
	if c.MaxRetries == 0 {
		c.MaxRetries = 5
	}
	if c.MaxRetries < 1 || c.MaxRetries > 20 {
		bad("MaxRetries", c.MaxRetries, "give 1 to 20, or 0 for 5")
	}

	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	return errors.Join(errs...)
}

// redact removes the text before an "@" in an endpoint, which may hold credentials.
func redact(endpoint string) string {
	if i := strings.LastIndexByte(endpoint, '@'); i >= 0 {
		return "…" + endpoint[i:]
	}
	return endpoint
}

// encryption returns the client's setting for SSE, or nil for the bucket's default.
func (c *Config) encryption() (encrypt.ServerSide, error) {
	switch c.SSE {
	case "s3":
		return encrypt.NewSSE(), nil
	case "kms":
		return encrypt.NewSSEKMS(c.KMSKeyID, nil)
	}
	return nil, nil
}
