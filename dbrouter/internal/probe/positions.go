package probe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/nines-go/nines/dbrouter/internal/position"
	"github.com/nines-go/nines/dbrouter/internal/queries"
)

var errNoBinlog = errors.New("its binary log is off: enable log_bin")

// postgres fills in the positions of rep from a PostgreSQL server's row. The query returns a
// replayed LSN only for a standby.
func (r *run) postgres(ctx context.Context, v row, rep *Report) {
	if v["replayed"] != "" {
		timeline := cmp.Or(v.number("received_timeline"), v.number("stored_timeline"), 1)
		rep.OldTimeline = v.number("received_timeline") == 0
		rep.Applied = position.WAL(timeline, v.number("replayed"))
		rep.Visible = position.WAL(timeline, max(v.number("replayed"), v.number("received")))
		rep.Written = rep.Applied
		rep.Sendable = rep.Applied
		return
	}

	if v["inserted"] == "" {
		rep.positionErr = errors.New("it reports no LSN")
		return
	}

	timeline := v.number("timeline")
	page := v.number("page_size")
	flushed := v.number("flushed")
	end := func(lsn uint64) position.Position {
		return position.WAL(timeline, position.RecordEnd(lsn, page, v.number("segment_size")))
	}
	rep.Written = end(v.number("inserted"))
	rep.Sendable = end(flushed)
	rep.MidRecord = page > 0 && flushed%page == 0

	rep.positionErr = errors.New("it is not a physical standby, so its log is unrelated to the master's")
	if !r.Master {
		v, err := r.row(ctx, queries.PostgresSubscriber)
		rep.standalone = err == nil && !v.flag("subscriber")
	}
}

// mariadb fills in the positions of rep from a MariaDB server's row. It returns Report.positionErr.
// That is never nil, since it is used only to explain a position that is missing.
func mariadb(v row, rep *Report) error {
	applied, err1 := position.ParseMariaDB(v["applied"])
	logged, err2 := position.ParseMariaDB(v["logged"])
	history, err3 := position.ParseMariaDB(v["history"])
	if err := cmp.Or(err1, err2, err3); err != nil {
		return err
	}

	rep.lastApplied = applied
	rep.history = slices.Concat(history, applied)
	if len(applied) > 0 {
		rep.Applied = applied.Position()
	}

	if !v.flag("log_bin") {
		return errNoBinlog
	}

	rep.Written = slices.Concat(applied, logged).Position()
	rep.Sendable = rep.Written
	if v.flag("log_applied") {
		rep.Visible = rep.Written // a commit is logged before it becomes visible
	}
	return errors.New("it has applied no replicated transaction (gtid_slave_pos is empty)")
}

// mysql fills in the positions of rep from a MySQL server's row, and returns Report.positionErr.
// Without GTIDs it uses offsets in the binary log.
func (r *run) mysql(ctx context.Context, v row, rep *Report) (err error) {
	// In the other modes new transactions get no GTID, although the set may contain old ones.
	if strings.HasPrefix(v["gtid_mode"], "ON") {
		if rep.Applied, err = position.ParseMySQL(v["executed"]); err != nil || !v.flag("log_bin") {
			return cmp.Or(err, errNoBinlog)
		}
		rep.Written = rep.Applied
		rep.Sendable = rep.Applied
		return nil
	}

	rep.binlog = v["uuid"]
	if r.Master && !v.flag("log_bin") {
		return errNoBinlog
	}

	if r.Master || !rep.ReadOnly {
		var status row
		if status, err = r.row(ctx, queries.BinlogStatus, queries.MasterStatus); err == nil {
			rep.Written, err = position.ParseBinlog(rep.binlog, status["file"], status["position"])
			rep.Sendable = rep.Written
		}
	}

	if !r.Master {
		err = r.replicaStatus(ctx, rep)
	}

	if err != nil {
		return fmt.Errorf("GTIDs are off (set gtid_mode=ON, or grant REPLICATION CLIENT): %w", err)
	}
	return errors.New("GTIDs are off, and it has no replication source")
}

// replicaStatus adds how far each replication channel has applied the binary log of its source.
func (r *run) replicaStatus(ctx context.Context, rep *Report) error {
	channels, err := r.rows(ctx, queries.ReplicaStatus)
	for _, c := range channels {
		// A channel that has never connected has no position.
		at, err := position.ParseBinlog(c["source_uuid"], c["relay_source_log_file"], c["exec_source_log_pos"])
		if err == nil {
			rep.Applied = rep.Applied.Merge(at)
			rep.upstream = append(rep.upstream, c["source_uuid"])
		}
	}
	return err
}
