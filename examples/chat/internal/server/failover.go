package server

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/examples/chat/internal/settings"
)

const mastersTopic = "chat.masters"

// failOver makes a replica the master: the one whose data source contains arg, or else the one that has received most. It refuses while any
// server reaches a master, since what is written there from then on would be lost. All servers follow by themselves (SqlSettings.FollowMaster).
func (s *Server) failOver(ctx context.Context, arg string) error {
	c := s.config.Get().SqlSettings
	if c.DriverName != "postgres" {
		return fmt.Errorf("SqlSettings.DriverName is %s: promote a replica with the tools of that database, and the servers follow it", c.DriverName)
	}
	if !c.FollowMaster {
		return errors.New("SqlSettings.FollowMaster is false: set it and reload, so that the servers follow the new master")
	}
	if err := s.noMaster(ctx); err != nil {
		return err
	}
	var best source
	var errs []error
	for _, at := range askSources(ctx, c) {
		switch {
		case !strings.Contains(dbrouter.Redact(at.name), arg):
		case at.err != nil:
			errs = append(errs, fmt.Errorf("%s: %w", dbrouter.Redact(at.name), at.err))
		case best.name == "" || at.received > best.received:
			best = at
		}
	}
	if best.name == "" {
		return errors.Join(append([]error{fmt.Errorf("no reachable replica has %q in its data source: start one", arg)}, errs...)...)
	}
	s.log.Warn("promoting a replica to master", "replica", dbrouter.Redact(best.name), "received", best.received)
	if err := promote(ctx, best.name); err != nil {
		return fmt.Errorf("%s cannot be promoted (%w): GRANT EXECUTE ON FUNCTION pg_promote TO the user of SqlSettings, or run pg_ctl promote there", dbrouter.Redact(best.name), err)
	}
	return nil
}

// noMaster asks every server whether it reaches a master.
func (s *Server) noMaster(ctx context.Context) error {
	var mu sync.Mutex
	var errs []error
	var wg sync.WaitGroup
	for _, id := range s.node.Alive() {
		wg.Go(func() {
			masters, err := cluster.RequestJSON[[]string](ctx, s.node, id, mastersTopic, struct{}{})
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil:
				errs = append(errs, fmt.Errorf("a server did not report whether it reaches the master: %w", err))
			case len(masters) > 0:
				errs = append(errs, fmt.Errorf("the master %s still answers: stop it first (pg_ctl stop -m fast), and nothing is lost", strings.Join(masters, ", ")))
			}
		})
	}
	wg.Wait()
	if len(errs) == 0 {
		return nil
	}
	return errs[0] // the others see the same
}

// masters are the data sources that accept writes, without their passwords.
func (s *Server) masters(ctx context.Context) []string {
	list := []string{}
	for _, at := range askSources(ctx, s.config.Get().SqlSettings) {
		if at.err == nil && !at.standby {
			list = append(list, dbrouter.Redact(at.name))
		}
	}
	return list
}

// source is what a data source says of itself.
type source struct {
	name     string
	standby  bool
	received int64 // bytes of log
	err      error
}

// askSources asks the master and the read replicas side by side.
func askSources(ctx context.Context, c settings.SqlSettings) []source {
	names := slices.Compact(slices.Sorted(slices.Values(append([]string{c.DataSource}, c.DataSourceReplicas...))))
	list := make([]source, len(names))
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	var wg sync.WaitGroup
	for i, name := range names {
		wg.Go(func() {
			at := source{name: name}
			at.err = direct(name, func(db *sql.DB) error {
				return db.QueryRowContext(ctx, `SELECT pg_is_in_recovery(), CAST(CASE WHEN pg_is_in_recovery()
					THEN COALESCE(pg_wal_lsn_diff(GREATEST(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()), '0/0'), 0) ELSE 0 END AS bigint)`).
					Scan(&at.standby, &at.received)
			})
			list[i] = at
		})
	}
	wg.Wait()
	return list
}

// direct runs fn on connections of its own: the router's are for the roles that it knows.
func direct(name string, fn func(db *sql.DB) error) error {
	db, err := sql.Open("postgres", name)
	if err == nil {
		defer db.Close()
		err = fn(db)
	}
	return dbrouter.RedactError("postgres", name, err)
}

func promote(ctx context.Context, name string) error {
	return direct(name, func(db *sql.DB) error {
		var done bool
		if err := db.QueryRowContext(ctx, `SELECT pg_promote(true, 30)`).Scan(&done); err != nil {
			return err
		}
		if !done {
			return errors.New("the promotion did not finish within 30 s")
		}
		return nil
	})
}
