package settings

import (
	"log/slog"
	"net/netip"
	"net/url"
	"time"

	"github.com/nines-go/nines/dbrouter"
)

// envPrefix begins the names of overrides: envPrefix + SECTION + "_" + KEY.
const envPrefix = "NINES_"

// Config is the configuration of one server. The tags are those of package cluster/config. A live
// setting is read on each use; the others are fixed at the start.
type Config struct {
	ServiceSettings       ServiceSettings       `nines:"restart"`
	ClusterSettings       ClusterSettings       `nines:"restart"`
	SqlSettings           SqlSettings           // live: connections are replaced
	FileSettings          FileSettings          `nines:"restart"`
	DirectorySettings     DirectorySettings     `nines:"restart"`
	LdapSettings          LdapSettings          `nines:"restart,omitzero,lenient"`
	ElasticsearchSettings ElasticsearchSettings `nines:"restart,omitzero,lenient"`
	JobSettings           JobSettings           `nines:"restart,local"`
	LogSettings           LogSettings           `nines:"restart,local"`
	DataRetentionSettings DataRetentionSettings // live
	MessageExportSettings MessageExportSettings `nines:"restart"`
}

// ServiceSettings configures the HTTP server.
type ServiceSettings struct {
	ListenAddress  string   `nines:"local"` // ":8065"
	SiteURL        string   // where browsers find the service; https makes cookies Secure
	AllowedOrigins []string // origins besides the server's own, such as "https://chat.example.com"
	TrustedProxies []string // addresses or networks whose X-Forwarded-For and X-Forwarded-Proto are believed
	MaxSockets     int      // WebSockets that this server takes; 0 is the hub's default
	MaxRequests    int      `nines:"live"` // requests served at once, 512
	ReadTimeout    int      // seconds for reading a request, 300
	IdleTimeout    int      // seconds that an idle connection is kept, 60
	AdminToken     string   `nines:"secret"` // opens the console, the commands and the metrics

	ConfigWatchInterval time.Duration `nines:"local"` // how often the files are checked for changes; 0 is never

	// ConsoleProtectData keeps messages and the deletion of jobs from the console. It is local, so
	// that no server's console can change it.
	ConsoleProtectData bool `nines:"local,omitzero"`
}

// Origins returns the origins that pages may come from besides the server's own.
func (s ServiceSettings) Origins() (origins []string) {
	if u, err := url.Parse(s.SiteURL); err == nil && u.Host != "" {
		origins = append(origins, u.Scheme+"://"+u.Host)
	}
	return append(origins, s.AllowedOrigins...)
}

// Proxies returns the valid entries of TrustedProxies.
func (s ServiceSettings) Proxies() (proxies []netip.Prefix) {
	for _, text := range s.TrustedProxies {
		if prefix, err := parseProxy(text); err == nil {
			proxies = append(proxies, prefix)
		}
	}
	return proxies
}

// ClusterSettings configures the links to the other servers.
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
	ReadOnlyConfig          bool     `nines:"live"`  // false lets a change on one server apply to all
	GossipPort              int      `nines:"local"` // 8074
	EncryptionKeys          []string `nines:"secret,live"`

	Zone           string        `nines:"local"`    // failure domain, such as an availability zone
	AdvertiseCIDRs []string      `nines:"local"`    // networks from which the advertised address is chosen
	MinMembers     int           `nines:"omitzero"` // cluster size that a starting server waits for
	ForgetAfter    time.Duration `nines:"omitzero"` // how long a dead server is reported; 0 is 10 minutes
	Links          string        `nines:"omitzero"` // path between servers: tcp (or empty), fallback or sql

	// WorkerOnly marks a job server, to which the proxy sends no requests.
	WorkerOnly bool `nines:"local,omitzero"`

	// Mutual TLS between servers. Replacing the contents of the files needs no restart.
	TLSCertFile string   `nines:"local"`
	TLSKeyFile  string   `nines:"local"`
	TLSCAFile   string   `nines:"local"`
	TLSNames    []string `nines:"omitzero"` // DNS names or URIs of peers; empty means each peer's NodeName

	// These let rolling restarts turn on the keys and mutual TLS.
	Plaintext   string `nines:"local"` // send, then accept, then empty
	TLSOptional bool   `nines:"local"` // also admit servers without mutual TLS
}

// SqlSettings configures the databases.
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
	FollowMaster                bool // switch to a promoted replica if the master is down or read-only
}

// RouterConfig returns the configuration of the database router.
func (c SqlSettings) RouterConfig(log *slog.Logger) dbrouter.Config {
	return dbrouter.Config{
		DriverName:               c.DriverName,
		DataSource:               c.DataSource,
		DataSourceReplicas:       c.DataSourceReplicas,
		DataSourceSearchReplicas: c.DataSourceSearchReplicas,
		MaxOpenConns:             c.MaxOpenConns,
		MaxIdleConns:             c.MaxIdleConns,
		ConnMaxLifetime:          time.Duration(c.ConnMaxLifetimeMilliseconds) * time.Millisecond,
		ConnMaxIdleTime:          time.Duration(c.ConnMaxIdleTimeMilliseconds) * time.Millisecond,
		QueryTimeout:             time.Duration(c.QueryTimeout) * time.Second,
		FollowMaster:             c.FollowMaster && c.DriverName != "sqlite" && len(c.DataSourceReplicas)+len(c.DataSourceSearchReplicas) > 0,
		Trace:                    c.Trace,
		Logger:                   log,
	}
}

// FileSettings configures the stores of uploads and exports.
type FileSettings struct {
	DriverName  string // local or amazons3
	Directory   string // of local, shared by all servers; "./data/"
	MaxFileSize int64  `nines:"live"` // bytes, 100 MiB

	// Of amazons3: Amazon's own or any server that speaks S3.
	AmazonS3AccessKeyId                string // without keys, the machine's role is used
	AmazonS3SecretAccessKey            string `nines:"secret"`
	AmazonS3Bucket                     string
	AmazonS3PathPrefix                 string // prepended to all keys
	AmazonS3Region                     string // detected if empty
	AmazonS3Endpoint                   string // host or host:port; s3.amazonaws.com
	AmazonS3SSL                        bool   // true
	AmazonS3SignV2                     bool   // the old signature, for old servers
	AmazonS3SSE                        bool   // the server encrypts
	AmazonS3Trace                      bool   // every request goes to the log
	AmazonS3RequestTimeoutMilliseconds int64  // how long a request may stall, 30000
	AmazonS3UploadPartSizeBytes        int64  // 5 MiB; two parts of a large upload are in memory
	AmazonS3StorageClass               string

	// The store for exports. Unless it is dedicated, exports go below "export" in the store for
	// uploads. The other settings are like those without the prefix.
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

// DirectorySettings configures the accounts that are kept in a file.
type DirectorySettings struct {
	Path                string // file of lines "name:hash", as htpasswd -B writes them, on all servers with RunJobs; empty: no directory
	SyncIntervalMinutes int    // 60
}

// JobSettings configures background work.
type JobSettings struct {
	RunJobs      bool // true: this server works
	RunScheduler bool // true: this server may lead and schedule
}

// DataRetentionSettings configures the deletion of old messages.
type DataRetentionSettings struct {
	EnableMessageDeletion bool
	MessageRetentionDays  int    // 365
	MessageRetentionHours int    `nines:"omitzero"` // overrides MessageRetentionDays unless it is 0
	DeletionJobStartTime  string // "02:00"
}

// Period returns how long messages are kept.
func (r DataRetentionSettings) Period() time.Duration {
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

// MessageExportSettings configures the daily export of all messages.
type MessageExportSettings struct {
	EnableExport bool
	DailyRunTime string       // "01:00"
	ExportFormat ExportFormat `nines:"omitzero,lenient"`
}

// Default is the configuration of an empty file.
func Default() Config {
	return Config{
		ServiceSettings: ServiceSettings{ListenAddress: ":8065", MaxRequests: 512, ReadTimeout: 300, IdleTimeout: 60},
		ClusterSettings: ClusterSettings{UseIPAddress: true, EnableGossipEncryption: true, ReadOnlyConfig: true, GossipPort: 8074},
		SqlSettings:     SqlSettings{DriverName: "postgres", MaxIdleConns: 50, MaxOpenConns: 100, ConnMaxLifetimeMilliseconds: 3600000, ConnMaxIdleTimeMilliseconds: 300000, QueryTimeout: 30, FollowMaster: true},
		FileSettings: FileSettings{
			DriverName:                               DriverLocal,
			Directory:                                "./data/",
			MaxFileSize:                              100 << 20,
			AmazonS3Endpoint:                         "s3.amazonaws.com",
			AmazonS3SSL:                              true,
			AmazonS3RequestTimeoutMilliseconds:       30000,
			AmazonS3UploadPartSizeBytes:              minPart,
			ExportDriverName:                         DriverLocal,
			ExportDirectory:                          "./data/",
			ExportAmazonS3Endpoint:                   "s3.amazonaws.com",
			ExportAmazonS3SSL:                        true,
			ExportAmazonS3RequestTimeoutMilliseconds: 30000,
			ExportAmazonS3UploadPartSizeBytes:        100 << 20,
		},
		DirectorySettings:     DirectorySettings{SyncIntervalMinutes: 60},
		LdapSettings:          LdapSettings{SyncIntervalMinutes: 60, QueryTimeout: 60},
		ElasticsearchSettings: ElasticsearchSettings{ConnectionURL: "http://localhost:9200", RequestTimeoutSeconds: 30, BatchSize: 1000},
		JobSettings:           JobSettings{RunJobs: true, RunScheduler: true},
		LogSettings:           LogSettings{EnableConsole: true, ConsoleLevel: "INFO", ConsoleJson: true, FileLevel: "INFO", FileJson: true},
		DataRetentionSettings: DataRetentionSettings{MessageRetentionDays: 365, DeletionJobStartTime: "02:00"},
		MessageExportSettings: MessageExportSettings{DailyRunTime: "01:00"},
	}
}
