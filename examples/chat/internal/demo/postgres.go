package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"time"

	"github.com/nines-go/nines/internal/engine"
)

// postgresSettings are those of all three servers. The files survive the death of the processes, not that of the machine.
const postgresSettings = `
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
fsync = off
wal_level = replica
hot_standby = on
hot_standby_feedback = on
wal_keep_size = 64MB
min_wal_size = 8MB
max_connections = 400
shared_buffers = 64MB
wal_retrieve_retry_interval = 100ms
log_min_messages = warning
`

// postgres runs PostgreSQL with synchronous streaming replication.
type postgres struct {
	bin string // the directory of its programs
}

// newPostgres finds PostgreSQL and lays out its servers in dir.
func newPostgres(dir string) (*databases, error) {
	_, program, err := find(engine.Postgres, engine.Postgres18)
	if err != nil {
		return nil, fmt.Errorf("-db postgres: %w; without -db the demo needs no database server", err)
	}
	p, err := newDatabases(dir, "postgres", 5432)
	if err != nil {
		return nil, err
	}
	var as *account
	if os.Getuid() == 0 { // the server refuses to run as root
		if as, err = postgresAccount(); err != nil {
			return nil, fmt.Errorf("-db postgres as root needs the user postgres: %w", err)
		}
		if err := errors.Join(os.Chmod(dir, 0o711), os.Chown(p.dir, as.uid, as.gid)); err != nil {
			return nil, err
		}
	}
	pg := postgres{bin: filepath.Dir(program.Path)}
	p.system, p.title = pg, "PostgreSQL "+program.Version
	for _, d := range p.servers {
		const url = "postgres://chat@%s:%d/%s?sslmode=disable"
		d.dsn = fmt.Sprintf(url, host, d.port, "chat")
		d.adminDSN = fmt.Sprintf(url, host, d.port, "postgres")
		d.argv = []string{pg.program("postgres"), "-D", d.data, "-p", strconv.Itoa(d.port)}
		d.as, d.end = as, "QUIT" // at once, as after a crash
	}
	return p, nil
}

func postgresAccount() (*account, error) {
	u, err := user.Lookup("postgres")
	if err != nil {
		return nil, err
	}
	uid, uidErr := strconv.Atoi(u.Uid)
	gid, gidErr := strconv.Atoi(u.Gid)
	return &account{uid: uid, gid: gid}, errors.Join(uidErr, gidErr)
}

func (p postgres) program(name string) string { return filepath.Join(p.bin, name) }

func (p postgres) startPrimary(ctx context.Context, d *database) error {
	if _, err := os.Stat(filepath.Join(d.data, "PG_VERSION")); err == nil {
		return d.serve(ctx, d.ping)
	}
	if err := d.run(ctx, p.program("initdb"), "-D", d.data, "-U", "chat", "-A", "trust", "--no-sync",
		"--no-instructions", "--wal-segsize=4", "-E", "UTF8", "--locale=C"); err != nil {
		return err
	}
	conf, err := os.OpenFile(filepath.Join(d.data, "postgresql.conf"), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = conf.WriteString(postgresSettings)
	if err = errors.Join(err, conf.Close()); err != nil {
		return err
	}
	if err := d.serve(ctx, d.ping); err != nil {
		return err
	}
	return d.exec(ctx, "CREATE DATABASE chat")
}

func (p postgres) startReplica(ctx context.Context, d, primary *database) error {
	if err := d.run(ctx, p.program("pg_basebackup"), "-D", d.data, "-d", conninfo(d, primary),
		"-R", "-X", "stream", "-c", "fast", "--no-sync"); err != nil {
		return err
	}
	return d.serve(ctx, d.ping)
}

func (p postgres) acceptWrites(ctx context.Context, d *database, waitForReplica bool) error {
	names := ""
	if waitForReplica {
		names = "ANY 1 (*)"
	}
	return p.set(ctx, d, "synchronous_standby_names", names)
}

func (p postgres) pauseReplay(ctx context.Context, d *database, paused bool) error {
	if paused {
		return d.exec(ctx, "SELECT pg_wal_replay_pause()")
	}
	return d.exec(ctx, "SELECT pg_wal_replay_resume()")
}

func (p postgres) stopGently(ctx context.Context, d *database) error {
	if err := d.run(ctx, p.program("pg_ctl"), "stop", "-D", d.data, "-m", "fast", "--no-wait"); err != nil {
		return err
	}
	select {
	case <-d.ended:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%s does not stop: %w", d.name, ctx.Err())
	}
}

// promote first has d receive all that the other replicas have, so that no write is lost. A master
// that is killed may have sent its last writes to only one of them.
func (p postgres) promote(ctx context.Context, d *database, others []*database) error {
	for _, other := range others {
		if err := p.catchUp(ctx, d, other); err != nil {
			return fmt.Errorf("%s cannot catch up with %s: %w", d.name, other.name, err)
		}
	}
	return d.exec(ctx, "SELECT pg_promote(true, 60)")
}

// catchUp returns when d has received as much as other. If it is behind, it streams from other.
func (p postgres) catchUp(ctx context.Context, d, other *database) error {
	const received = "SELECT greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())"
	var position string
	if err := other.get(ctx, &position, received+"::text"); err != nil {
		return err
	}
	for first := true; ; first = false {
		var behind bool
		if err := d.get(ctx, &behind, received+" < $1::pg_lsn", position); err != nil || !behind {
			return err
		}
		if first { // A paused replica does not change its source.
			if err := errors.Join(p.pauseReplay(ctx, d, false), p.follow(ctx, d, other)); err != nil {
				return err
			}
		}
		time.Sleep(20 * time.Millisecond) // The query fails once ctx has ended.
	}
}

func (p postgres) follow(ctx context.Context, d, primary *database) error {
	return p.set(ctx, d, "primary_conninfo", conninfo(d, primary))
}

func (p postgres) set(ctx context.Context, d *database, name, value string) error {
	return d.exec(ctx, fmt.Sprintf("ALTER SYSTEM SET %s = '%s'", name, value), "SELECT pg_reload_conf()")
}

// conninfo is how a replica connects to its primary.
func conninfo(replica, primary *database) string {
	return fmt.Sprintf("host=%s port=%d user=chat application_name=%s", host, primary.port, replica.name)
}
