package server

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/nines-go/nines/cluster/config"
)

// envPrefix begins the names of overrides: envPrefix + SECTION + "_" + KEY.
const envPrefix = "NINES_"

// Config is the configuration of one server. The sections and keys are those of the reference server's file, and some of our own. The tags are
// those of cluster/config: a setting marked live is read with s.config.Get() each time; all others hold from the start and are in s.cfg.
type Config struct {
	ServiceSettings       ServiceSettings       `nines:"restart"`
	ClusterSettings       ClusterSettings       `nines:"restart"`
	SqlSettings           SqlSettings           // live: connections are replaced
	FileSettings          FileSettings          `nines:"restart"`
	DirectorySettings     DirectorySettings     `nines:"restart"`
	JobSettings           JobSettings           `nines:"restart,local"`
	LogSettings           LogSettings           `nines:"restart,local"`
	DataRetentionSettings DataRetentionSettings // live
	MessageExportSettings MessageExportSettings `nines:"restart"`
}

// ServiceSettings is about HTTP.
type ServiceSettings struct {
	ListenAddress  string   `nines:"local"` // ":8065"
	SiteURL        string   // where browsers find the service; https makes cookies Secure
	AllowedOrigins []string // origins besides the server's own, such as "https://chat.example.com"
	TrustedProxies []string // addresses or networks whose X-Forwarded-For and X-Forwarded-Proto are believed
	MaxSockets     int      // WebSockets that this server takes; 0 is the hub's default
	MaxRequests    int      `nines:"live"` // requests served at once, 512
	ReadTimeout    int      // seconds for reading a request, 300
	IdleTimeout    int      // seconds that an idle connection is kept, 60
	AdminToken     string   `nines:"secret"` // lets operators in from everywhere; without one they can only look, on this machine

	ConfigWatchInterval time.Duration `nines:"local"` // how often the files are checked for changes; 0 is never
}

// ClusterSettings is about the other servers.
type ClusterSettings struct {
	Enable                  bool
	ClusterName             string
	NodeName                string   `nines:"local"` // label on the console; the host's name
	OverrideHostname        string   `nines:"local"`
	NetworkInterface        string   `nines:"local"`
	BindAddress             string   `nines:"local"`
	AdvertiseAddress        string   `nines:"local"`
	UseIPAddress            bool     `nines:"local"` // true
	EnableGossipCompression bool     // accepted; there is nothing to compress yet
	EnableGossipEncryption  bool     // true: EncryptionKeys are required
	ReadOnlyConfig          bool     `nines:"live"`  // true: only the file says what holds; false: a change on one server is made on all
	GossipPort              int      `nines:"local"` // 8074
	EncryptionKeys          []string `nines:"secret,live"`

	Zone           string        `nines:"local"`    // failure domain, such as an availability zone
	AdvertiseCIDRs []string      `nines:"local"`    // networks from which the advertised address is chosen
	MinMembers     int           `nines:"omitzero"` // cluster size that a starting server waits for
	ForgetAfter    time.Duration `nines:"omitzero"` // how long a dead server is reported; 0 is 10 minutes

	// Mutual TLS between servers. Replacing the contents of the files needs no restart.
	TLSCertFile string   `nines:"local"`
	TLSKeyFile  string   `nines:"local"`
	TLSCAFile   string   `nines:"local"`
	TLSNames    []string `nines:"omitzero"` // DNS names or URIs of peers; empty means each peer's NodeName
}

// SqlSettings is about the databases.
type SqlSettings struct {
	DriverName                  string   `nines:"restart"` // postgres, mysql or sqlite
	DataSource                  string   `nines:"secret"`
	DataSourceReplicas          []string `nines:"secret"`
	DataSourceSearchReplicas    []string `nines:"secret"`
	MaxIdleConns                int      // 50
	MaxOpenConns                int      // 100
	ConnMaxLifetimeMilliseconds int      // 3600000
	ConnMaxIdleTimeMilliseconds int      // 300000
	QueryTimeout                int      // seconds, 30
	Trace                       bool
	FollowMaster                bool // true: a replica that was promoted is the master at once, when the old one is away or read only
}

// FileSettings is about uploads.
type FileSettings struct {
	DriverName  string // local or amazons3
	Directory   string // of local, shared by all servers; "./data/"
	MaxFileSize int64  `nines:"live"` // bytes, 100 MiB

	// Of amazons3: Amazon's own or any server that speaks S3.
	AmazonS3AccessKeyId                string // empty, with the secret one: the machine's role
	AmazonS3SecretAccessKey            string `nines:"secret"`
	AmazonS3Bucket                     string
	AmazonS3PathPrefix                 string // stands before all names in the bucket
	AmazonS3Region                     string // empty: found out
	AmazonS3Endpoint                   string // host or host:port; s3.amazonaws.com
	AmazonS3SSL                        bool   // true
	AmazonS3SignV2                     bool   // the old signature, for old servers
	AmazonS3SSE                        bool   // the server encrypts
	AmazonS3Trace                      bool   // every request goes to the log
	AmazonS3RequestTimeoutMilliseconds int64  // that a request may stand still, 30000
	AmazonS3UploadPartSizeBytes        int64  // 5 MiB; two parts of a large upload are in memory
	AmazonS3StorageClass               string

	// The store of exports; not dedicated: below "export" in the one of uploads. The others are as without Export before their names.
	DedicatedExportStore                     bool
	ExportDriverName                         string // local
	ExportDirectory                          string
	ExportAmazonS3AccessKeyId                string
	ExportAmazonS3SecretAccessKey            string `nines:"secret"`
	ExportAmazonS3Bucket                     string
	ExportAmazonS3PathPrefix                 string
	ExportAmazonS3Region                     string
	ExportAmazonS3Endpoint                   string
	ExportAmazonS3SSL                        bool
	ExportAmazonS3SignV2                     bool
	ExportAmazonS3SSE                        bool
	ExportAmazonS3Trace                      bool
	ExportAmazonS3RequestTimeoutMilliseconds int64
	ExportAmazonS3UploadPartSizeBytes        int64 // 100 MiB
	ExportAmazonS3StorageClass               string
}

// JobSettings is about background work.
type JobSettings struct {
	RunJobs      bool // true: this server works
	RunScheduler bool // true: this server may lead and schedule
}

// LogSettings is about the log on stderr.
type LogSettings struct {
	EnableConsole bool   // true
	ConsoleLevel  string `nines:"live"` // DEBUG, INFO, WARN or ERROR
	ConsoleJson   bool   // true
}

// DataRetentionSettings is about old messages.
type DataRetentionSettings struct {
	EnableMessageDeletion bool
	MessageRetentionDays  int    // 365
	MessageRetentionHours int    `nines:"omitzero"` // overrides MessageRetentionDays unless it is 0
	DeletionJobStartTime  string // "02:00"
}

// period returns how long messages are kept.
func (r DataRetentionSettings) period() time.Duration {
	return retentionPeriod(r.MessageRetentionDays, r.MessageRetentionHours)
}

// retentionPeriod returns hours if that is positive, and days otherwise. It caps the result at 200
// years, because an overflow would move the cutoff into the future and delete every message.
func retentionPeriod(days, hours int) time.Duration {
	const maxDays = 200 * 365
	if hours <= 0 {
		hours = min(days, maxDays) * 24
	}
	return time.Duration(min(hours, maxDays*24)) * time.Hour
}

// MessageExportSettings is about copies of all messages for those who must keep them.
type MessageExportSettings struct {
	EnableExport bool
	DailyRunTime string // "01:00"
}

// Default is the configuration of an empty file.
func Default() Config {
	return Config{
		ServiceSettings: ServiceSettings{ListenAddress: ":8065", MaxRequests: 512, ReadTimeout: 300, IdleTimeout: 60},
		ClusterSettings: ClusterSettings{UseIPAddress: true, EnableGossipEncryption: true, ReadOnlyConfig: true, GossipPort: 8074},
		SqlSettings:     SqlSettings{DriverName: "postgres", MaxIdleConns: 50, MaxOpenConns: 100, ConnMaxLifetimeMilliseconds: 3600000, ConnMaxIdleTimeMilliseconds: 300000, QueryTimeout: 30, FollowMaster: true},
		FileSettings: FileSettings{
			DriverName: driverLocal, Directory: "./data/", MaxFileSize: 100 << 20,
			AmazonS3Endpoint: "s3.amazonaws.com", AmazonS3SSL: true, AmazonS3RequestTimeoutMilliseconds: 30000, AmazonS3UploadPartSizeBytes: minPart,
			ExportDriverName: driverLocal, ExportDirectory: "./data/",
			ExportAmazonS3Endpoint: "s3.amazonaws.com", ExportAmazonS3SSL: true, ExportAmazonS3RequestTimeoutMilliseconds: 30000, ExportAmazonS3UploadPartSizeBytes: 100 << 20,
		},
		DirectorySettings:     DirectorySettings{SyncIntervalMinutes: 60},
		JobSettings:           JobSettings{RunJobs: true, RunScheduler: true},
		LogSettings:           LogSettings{EnableConsole: true, ConsoleLevel: "INFO", ConsoleJson: true},
		DataRetentionSettings: DataRetentionSettings{MessageRetentionDays: 365, DeletionJobStartTime: "02:00"},
		MessageExportSettings: MessageExportSettings{DailyRunTime: "01:00"},
	}
}

// Source says where a server's configuration comes from: the defaults, the file, the environment, the later the stronger.
type Source struct {
	Path    string   // JSON file; empty: none
	Env     []string // as of os.Environ
	Default *Config  // nil is Default()

	watch time.Duration // ConfigWatchInterval, known after a first reading
}

// Open reads the configuration and judges it. All faults are told at once, one a line, without secrets.
func (src Source) Open(log *slog.Logger) (*config.Store[Config], error) {
	return src.open(config.Config[Config]{
		Logger: log, WatchInterval: src.watch,
		Validate: (*Config).Validate, ValidateAccepted: (*Config).validateIgnored,
	})
}

// Address is where this machine reaches a server with this configuration, and its admin token. The other settings are read and not judged.
func (src Source) Address() (url, token string, err error) {
	settings, err := src.open(config.Config[Config]{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return "", "", err
	}
	s := settings.Get().ServiceSettings
	host, port, err := net.SplitHostPort(s.ListenAddress)
	if err != nil {
		return "", "", fmt.Errorf("ServiceSettings.ListenAddress %q is not an address: write it as \"host:port\" or \":8065\"", s.ListenAddress)
	}
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip.IsUnspecified() {
		host = "localhost"
	}
	return "http://" + net.JoinHostPort(host, port), s.AdminToken, nil
}

// open reads the configuration with the logger and the validation that cfg has.
func (src Source) open(cfg config.Config[Config]) (*config.Store[Config], error) {
	if src.Path != "" {
		if f, err := os.Open(src.Path); err != nil { // a file that is not there would count as empty
			return nil, fmt.Errorf("configuration file %q cannot be read (%v): give the path of a JSON file with -config", src.Path, reason(err))
		} else {
			f.Close()
		}
	}
	env := src.Env
	if env == nil {
		env = []string{}
	}
	defaults := Default()
	cfg.Path, cfg.Default = src.Path, *cmp.Or(src.Default, &defaults)
	cfg.Env, cfg.EnvPrefix, cfg.Accept = env, envPrefix, accepts
	cfg.ReadOnly = func(c *Config) bool { return c.ClusterSettings.ReadOnlyConfig }
	return config.Open(context.Background(), cfg)
}
