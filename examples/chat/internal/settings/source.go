package settings

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/nines-go/nines/cluster/config"
	"github.com/nines-go/nines/dbrouter"
)

// Source names where a configuration comes from. The environment overrides the file, which
// overrides the defaults.
type Source struct {
	Path    string   // JSON file; empty: none
	Env     []string // as of os.Environ
	Default *Config  // nil is Default()

	watch time.Duration // ConfigWatchInterval, known after a first reading
}

// Open reads and validates the configuration. It reports all errors together, one per line and
// without secrets. A later reload or save must also add no error of [Config.Check].
func (src Source) Open(log *slog.Logger) (*config.Store[Config], error) {
	var store *config.Store[Config]
	validate := func(next *Config) error {
		if err := next.Validate(); err != nil || store == nil {
			return err
		}
		return next.checkChange(store.Get())
	}

	store, err := src.open(config.Config[Config]{
		Logger:           log,
		WatchInterval:    src.watch,
		Validate:         validate,
		ValidateAccepted: (*Config).validateIgnored,
	})
	return store, err
}

// Address returns the local URL and the admin token of a server with this configuration. It does
// not validate the other settings.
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
	if ip, err := netip.ParseAddr(host); host == "" || (err == nil && ip.IsUnspecified()) {
		host = "localhost"
	}
	return "http://" + net.JoinHostPort(host, port), s.AdminToken, nil
}

// open reads the configuration with the logger and the validation that cfg has.
func (src Source) open(cfg config.Config[Config]) (*config.Store[Config], error) {
	if src.Path != "" {
		if f, err := os.Open(src.Path); err != nil { // a file that is not there would count as empty
			return nil, fmt.Errorf("configuration file %q cannot be read (%v): give the path of a JSON file with -config", src.Path, Cause(err))
		} else {
			f.Close()
		}
	}

	env := src.Env
	if env == nil {
		env = []string{}
	}
	defaults := Default()
	cfg.Path = src.Path
	cfg.Default = *cmp.Or(src.Default, &defaults)
	cfg.Env = env
	cfg.EnvPrefix = envPrefix
	cfg.Accept = accepts
	cfg.ReadOnly = func(c *Config) bool { return c.ClusterSettings.ReadOnlyConfig }
	return config.Open(context.Background(), cfg)
}

// OpenWithLogs is like Open, and also creates the logs that the configuration describes, which the
// caller must close. If log is not nil, it replaces stderr.
func (src Source) OpenWithLogs(log *slog.Logger) (*config.Store[Config], Logs, error) {
	// The store needs a logger, and the logger needs settings, so they are read twice.
	settings, err := src.Open(slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, Logs{}, err
	}

	logs := newLogs(func() *config.Store[Config] { return settings }, log)
	src.watch = settings.Get().ServiceSettings.ConfigWatchInterval
	final, err := src.Open(logs.Logger)
	if err != nil {
		logs.Close(err)
		return nil, Logs{}, err
	}
	settings = final
	return settings, logs, nil
}

// Secrets returns the values that logs, console and bundle must not show. It leaves out data
// sources without a password, which identify the databases on the console.
func Secrets(settings *config.Store[Config]) []string {
	c := settings.Get().SqlSettings
	open := slices.DeleteFunc(slices.Concat([]string{c.DataSource}, c.DataSourceReplicas, c.DataSourceSearchReplicas), func(source string) bool {
		return dbrouter.Redact(source) != source
	})
	return slices.DeleteFunc(settings.Secrets(), func(secret string) bool { return slices.Contains(open, secret) })
}
