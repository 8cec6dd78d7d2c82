package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/config"
	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/jobs"
)

// openSettings reads the configuration and makes the logger that it asks for; log takes the place of stderr when it is not nil.
func openSettings(src Source, log *slog.Logger) (*config.Store[Config], *console.Logs, error) {
	settings, err := src.Open(slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, nil, err
	}
	c := settings.Get().LogSettings
	var level slog.LevelVar
	level.Set(levelOf(c))
	var next slog.Handler
	switch all := (&slog.HandlerOptions{Level: slog.LevelDebug}); { // what is too low has been left out before
	case log != nil:
		next = log.Handler()
	case !c.EnableConsole:
	case c.ConsoleJson:
		next = slog.NewJSONHandler(os.Stderr, all)
	default:
		next = slog.NewTextHandler(os.Stderr, all)
	}
	logs := console.NewLogs(next, &console.LogsOptions{Level: &level, Secrets: func() []string { return secretsOf(settings) }})
	src.watch = settings.Get().ServiceSettings.ConfigWatchInterval
	final, err := src.Open(slog.New(logs))
	if err != nil {
		return nil, nil, err
	}
	settings = final // logs hides this store's secrets from now on
	if names := unusedVariables(settings); len(names) > 0 {
		slog.New(logs).Warn("environment variables that name no setting are ignored", "variables", names)
	}
	return settings, logs, nil
}

// secretsOf is what logs, console and bundle must not show: without data sources that hold no password, which say what a card is about.
func secretsOf(settings *config.Store[Config]) []string {
	c := settings.Get().SqlSettings
	open := slices.DeleteFunc(slices.Concat([]string{c.DataSource}, c.DataSourceReplicas, c.DataSourceSearchReplicas), func(source string) bool {
		return dbrouter.Redact(source) != source
	})
	return slices.DeleteFunc(settings.Secrets(), func(secret string) bool { return slices.Contains(open, secret) })
}

func levelOf(c LogSettings) slog.Level {
	l, _ := level(c.ConsoleLevel) // Validate has seen it
	return l
}

// inUse is the configuration that the parts work with.
type inUse struct {
	mu  sync.Mutex
	cfg *Config
	err error // why it is not the one that holds
}

// reload reads the file again and has all parts follow before it returns.
func (s *Server) reload(ctx context.Context) error {
	if err := s.config.Reload(ctx); err != nil {
		return err
	}
	return s.apply(ctx)
}

// applyInterval is how often a configuration is tried again that a part could not follow: a new master that does not answer yet.
const applyInterval = 5 * time.Second

// follow has all parts follow the configuration, whoever changed it, until ctx ends.
func (s *Server) follow(ctx context.Context) {
	changed := make(chan struct{}, 1)
	defer s.config.OnChange(func(_, _ *Config) {
		select {
		case changed <- struct{}{}:
		default:
		}
	})()
	tick := time.NewTicker(applyInterval)
	defer tick.Stop()
	for {
		select {
		case <-changed:
		case <-tick.C:
		case <-s.opts.Reload:
			if err := s.config.Reload(ctx); err != nil {
				s.log.Error("the configuration cannot be reloaded: what held before still does", "error", err)
			}
		case <-ctx.Done():
			return
		}
		_ = s.apply(ctx) // the card tells it, and the log
	}
}

// apply has the parts follow what is marked live and not read anew each time. No request fails by it: new connections take over from old ones.
func (s *Server) apply(ctx context.Context) error {
	s.inUse.mu.Lock()
	defer s.inUse.mu.Unlock()
	old, now := s.inUse.cfg, s.config.Get()
	if old == now {
		return s.inUse.err
	}
	var errs []error
	if a, b := old.SqlSettings, now.SqlSettings; !reflect.DeepEqual(a, b) {
		if err := s.db.Reconfigure(ctx, s.databaseConfig(b)); err != nil {
			errs = append(errs, &databaseError{err})
		}
	}
	if a, b := old.ClusterSettings, now.ClusterSettings; b.Enable && !slices.Equal(a.EncryptionKeys, b.EncryptionKeys) {
		if err := s.node.SetKeys(keysOf(b)); err != nil {
			errs = append(errs, fmt.Errorf("ClusterSettings.EncryptionKeys: %w", err))
		}
	}
	if a, b := old.DataRetentionSettings, now.DataRetentionSettings; a.DeletionJobStartTime != b.DeletionJobStartTime {
		if err := s.scheduleRetention(); err != nil {
			errs = append(errs, fmt.Errorf("DataRetentionSettings.DeletionJobStartTime: %w", err))
		}
	}
	if a, b := old.LogSettings, now.LogSettings; a.ConsoleLevel != b.ConsoleLevel {
		s.logs.SetLevel(levelOf(b), 0)
	}
	err := errors.Join(errs...)
	switch {
	case err == nil:
		s.inUse.cfg = now
		s.log.Info("configuration in use", "hash", s.config.Hash())
	case s.inUse.err == nil || s.inUse.err.Error() != err.Error():
		s.log.Error("the configuration cannot be used: the old one serves", "error", err)
	}
	s.inUse.err = err
	return err
}

// unused is a configuration that holds and that a part cannot follow. The server serves with the old one.
type unused struct{ error }

func (unused) Warning() bool  { return true }
func (unused) Remedy() string { return "mend what it says and reload; it is tried again each 5 s" }

// checkSettings is the card's check.
func (s *Server) checkSettings(ctx context.Context) error {
	s.inUse.mu.Lock()
	err := s.inUse.err
	s.inUse.mu.Unlock()
	if err != nil {
		return unused{fmt.Errorf("the configuration is not in use: %w", err)}
	}
	return s.config.Check(ctx)
}

// keysOf are the cluster's keys, of which the first one seals.
func keysOf(c ClusterSettings) (keys [][]byte) {
	for _, text := range c.EncryptionKeys {
		if key, err := cluster.ParseKey(text); err == nil { // Validate has seen them
			keys = append(keys, key)
		}
	}
	return keys
}

func (s *Server) scheduleRetention() error {
	return s.work.Schedule("retention", jobs.Daily(s.config.Get().DataRetentionSettings.DeletionJobStartTime), retention{}, nil)
}
