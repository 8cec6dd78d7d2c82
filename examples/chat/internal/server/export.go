package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/nines-go/nines/examples/chat/internal/export"
	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/jobs"
)

const (
	exportBatch = 5000 // messages in a file

	// exportAge is the age at which a message is exported. By then, all messages with lower numbers
	// are committed.
	exportAge = time.Minute
)

// messageExport writes new messages to the store of exports.
type messageExport struct{}

// Kind names the job.
func (messageExport) Kind() string { return "export" }

// refuseExportFormat fails for a format that this server does not write, unless exports were
// enabled on this database before. Earlier releases ignored the format, and their files must keep
// working. It runs before the tables are created, when package jobs cannot be queried yet.
func (s *Server) refuseExportFormat(ctx context.Context) error {
	refusal := s.cfg.MessageExportSettings.CheckFormat()
	if refusal == nil {
		return nil
	}

	var name string
	if s.db.Master().GetContext(ctx, &name, `SELECT name FROM nines_job_schedules WHERE name='export'`) != nil {
		return refusal
	}
	s.degrade("export", refusal, "exports are written as JSON lines until you change the setting and restart")
	return nil
}

func (s *Server) addExport() error {
	if s.exports == nil {
		return nil
	}
	if err := jobs.AddWorker(s.work, s.export, &jobs.WorkerOptions{Timeout: time.Hour}); err != nil {
		return err
	}
	if err := jobs.AddWorker(s.work, s.writeReport, &jobs.WorkerOptions{Timeout: 24 * time.Hour, MaxAttempts: 8}); err != nil {
		return err
	}
	return s.work.Schedule("export", jobs.Daily(s.cfg.MessageExportSettings.DailyRunTime), messageExport{}, nil)
}

// export writes each message to exactly one file, whichever server runs it and however often it is
// interrupted.
func (s *Server) export(ctx context.Context, job *jobs.Job[messageExport]) error {
	for total := 0; ; {
		c, err := s.openExportCursor(ctx)
		for err == nil {
			var list []store.Message
			if list, err = c.next(ctx); err != nil || len(list) == 0 {
				return err
			}
			if err = c.archive.add(ctx, list); err == nil {
				total += len(list)
				err = job.Progress(ctx, 100, fmt.Sprintf("%d messages exported", total))
			}
		}
		if !errors.Is(err, fs.ErrExist) { // Otherwise another run was quicker.
			return err
		}
	}
}

// exported returns a number up to which all messages in the database are exported.
func (s *Server) exported(ctx context.Context) (int64, error) {
	c, err := s.openExportCursor(ctx)
	if err != nil {
		return 0, err
	}
	list, err := c.next(ctx)
	if len(list) > 0 {
		return list[0].Seq - 1, err
	}
	return c.after, err
}

// exportCursor finds the messages that no export file has. It compares messages, not their numbers,
// because a database that was restored or has failed over gives out numbers again.
type exportCursor struct {
	store   *store.Store
	archive *archive
	after   int64 // the number of the last message that was compared
}

// openExportCursor starts at the newest anchor that the database confirms. That is usually the one
// of the newest file. Without any, all messages are compared.
func (s *Server) openExportCursor(ctx context.Context) (*exportCursor, error) {
	format := export.JSONLines
	if s.cfg.MessageExportSettings.ExportFormat.IsCSV() {
		format = export.CSV
	}
	a, err := openArchive(ctx, s.exports, format)
	if err != nil {
		return nil, err
	}

	c := &exportCursor{store: s.store, archive: a}
	for _, key := range slices.Backward(a.anchors()) {
		seq, anchor, err := a.anchor(ctx, key)
		if err != nil {
			return nil, err
		}
		if anchor == "" {
			continue
		}

		m, err := s.store.MessageUpTo(ctx, seq)
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return nil, err
		}
		if err != nil || (m.Seq == seq && export.Fingerprint(m) == anchor) { // No earlier message is left, or it matches.
			c.after = seq
			a.collected = seq
			break
		}
	}
	return c, nil
}

// next returns the next messages to export, which belong in one file, or none at the end.
func (c *exportCursor) next(ctx context.Context) (missing []store.Message, err error) {
	for len(missing) == 0 {
		list, err := c.store.Since(ctx, c.after, time.Now().Add(-exportAge), exportBatch)
		if err != nil || len(list) == 0 {
			return nil, err
		}

		s, err := c.archive.find(ctx, list[0].Seq)
		if err != nil {
			return nil, err
		}
		if s == nil || list[0].Seq > s.last.Seq {
			c.after = list[len(list)-1].Seq
			return list, nil
		}

		// Messages up to s.start are in files that the operator has moved away, unless their
		// numbers were given out again. Then they are newer than s.first, and the database has lost
		// s.first.
		sameHistory := false
		if list[0].Seq <= s.start {
			m, err := c.store.MessageUpTo(ctx, s.first.Seq)
			if err != nil {
				return nil, err
			}
			sameHistory = export.Fingerprint(m) == s.first.Fingerprint
		}

		for _, m := range list {
			if m.Seq > s.last.Seq {
				break
			}
			movedAway := m.Seq <= s.start && (sameHistory || m.At <= s.first.At)
			if !movedAway && !s.has[export.Fingerprint(m)] {
				missing = append(missing, m)
			}
			c.after = m.Seq
		}
	}
	return missing, nil
}
