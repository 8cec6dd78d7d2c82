package server

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/nines-go/nines/jobs"
)

// retention is the job that deletes old messages, expired sessions and uploads without a message.
type retention struct{}

// Kind names the job.
func (retention) Kind() string { return "retention" }

// heartbeat is a job that counts its own runs. Only the demo has it.
type heartbeat struct{}

// Kind names the job.
func (heartbeat) Kind() string { return "heartbeat" }

const (
	retentionBatch    = 1000
	heartbeatInterval = 10 * time.Second
)

func (s *Server) addJobs() error {
	if err := s.addDirectory(); err != nil {
		return err
	}
	if err := s.addLDAPSync(); err != nil {
		return err
	}

	if err := jobs.AddWorker(s.work, s.retain, &jobs.WorkerOptions{Timeout: time.Hour}); err != nil {
		return err
	}
	if err := s.scheduleRetention(); err != nil {
		return err
	}

	if err := s.addExport(); err != nil {
		return err
	}
	if err := s.addIndex(); err != nil {
		return err
	}

	if !s.opts.Demo {
		return nil
	}
	if err := jobs.AddWorker(s.work, s.beat, nil); err != nil {
		return err
	}
	return s.work.Schedule("heartbeat", jobs.Every(heartbeatInterval), heartbeat{}, nil)
}

func (s *Server) retain(ctx context.Context, job *jobs.Job[retention]) error {
	// Each step runs even if an earlier one fails, so that no deleted message leaves its file
	// behind.
	return errors.Join(s.store.EndExpired(ctx), s.deleteOldMessages(ctx, job), s.api.RemoveUploads(ctx),
		s.pruneSearch(ctx))
}

func (s *Server) deleteOldMessages(ctx context.Context, job *jobs.Job[retention]) error {
	c := s.config.Get().DataRetentionSettings
	if !c.EnableMessageDeletion {
		return nil
	}

	cutoff := time.Now().Add(-c.Period())
	last := int64(math.MaxInt64)
	if s.exports != nil { // A message is kept until it has been exported.
		var err error
		if last, err = s.exported(ctx); err != nil {
			return err
		}
	}

	for total := int64(0); ; {
		n, err := s.store.DeleteBefore(ctx, cutoff, last, retentionBatch)
		if err != nil {
			return err
		}
		s.deleted.Add(n)
		total += n
		if err := job.Progress(ctx, 100, fmt.Sprintf("%d messages deleted", total)); err != nil {
			return err
		}

		if n < retentionBatch {
			return nil
		}
	}
}

// beat counts a run in the transaction that completes the job, so each slot of the schedule is
// counted once, whatever fails.
func (s *Server) beat(ctx context.Context, job *jobs.Job[heartbeat]) error {
	tx, err := s.store.Begin(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback() // after Commit it does nothing

	if err := s.store.Beat(ctx, tx, s.nodeName()); err != nil {
		return err
	}
	if err := job.CompleteTx(ctx, tx); err != nil {
		return err
	}
	return tx.Commit()
}
