package server

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"
	"time"

	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/jobs"
)

// searchIndex is the job that updates the search indexes.
type searchIndex struct{}

// Kind names the job.
func (searchIndex) Kind() string { return "search-index" }

// indexPosition is the progress of a run, in the order of file names.
type indexPosition struct {
	After string
	Done  int
}

const (
	indexInterval = 5 * time.Minute
	indexBatch    = 100       // files between two saves of the position
	indexBytes    = 256 << 10 // how much of a file is searchable
	indexFaults   = 3         // consecutive existing but unreadable files that mean that the store is failing
)

func (s *Server) addIndex() error {
	if err := jobs.AddWorker(s.work, s.index, &jobs.WorkerOptions{Timeout: time.Hour, MaxAttempts: 5}); err != nil {
		return err
	}
	return s.work.Schedule("search-index", jobs.Every(indexInterval), searchIndex{}, nil)
}

// indexFiles adds the files that are not in the index yet. After a crash or a deploy it resumes
// from its last saved position. A file that cannot be read is left to the next run.
func (s *Server) indexFiles(ctx context.Context, job *jobs.Job[searchIndex]) error {
	var at indexPosition
	if _, err := job.Resume(&at); err != nil {
		return err
	}

	var unread []string
	faults := 0
	for {
		list, left, err := s.store.Unindexed(ctx, at.After, indexBatch)
		if err != nil {
			return err
		}

		for _, f := range list {
			text, err := s.textOf(ctx, f)
			switch {
			case err == nil:
				faults = 0
				err = s.store.Index(ctx, f, text)
			case ctx.Err() != nil:
			default:
				if !errors.Is(err, fs.ErrNotExist) {
					faults++
				}
				if faults < indexFaults {
					unread = append(unread, f.Name)
					err = nil
				}
			}
			if err != nil {
				return fmt.Errorf("file %q: %w", f.Name, err)
			}

			at.After = f.Name
			at.Done++
		}

		if left <= len(list) {
			break
		}
		all := at.Done + left - len(list)
		if err := errors.Join(job.Save(ctx, at), job.Progress(ctx, 100*at.Done/all, fmt.Sprintf("%d of %d files", at.Done, all))); err != nil {
			return err
		}
	}

	if len(unread) > 0 {
		return jobs.Warn(fmt.Errorf("%d files cannot be read, the next run tries again: %s", len(unread), strings.Join(unread[:min(len(unread), 20)], " ")))
	}
	return nil
}

// textOf returns the name of a file, followed by its beginning if it is text or JSON.
func (s *Server) textOf(ctx context.Context, f store.Unindexed) (string, error) {
	file, err := s.files.Open(ctx, f.Name)
	if err != nil {
		return "", err
	}
	defer file.Close()

	name := cmp.Or(file.Object().Filename(), path.Base(f.Name))
	if kind := file.Object().ContentType; !strings.HasPrefix(kind, "text/") && kind != "application/json" {
		return name, nil
	}
	text, err := io.ReadAll(io.LimitReader(file, indexBytes))
	return name + "\n" + string(bytes.ReplaceAll(bytes.ToValidUTF8(text, []byte(" ")), []byte{0}, []byte(" "))), err
}
