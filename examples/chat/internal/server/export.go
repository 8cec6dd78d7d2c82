package server

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strconv"
	"time"

	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/jobs"
)

const (
	exportBatch = 5000        // messages of a file
	exportAge   = time.Minute // of a message before it is exported: all that have a lower number are there by then
	exportLast  = "last"      // metadata of a file: the number of its last message
)

// messageExport writes new messages to the store of exports.
type messageExport struct{}

// Kind names the job.
func (messageExport) Kind() string { return "export" }

func (s *Server) addExport() error {
	if s.exports == nil {
		return nil
	}
	if err := jobs.AddWorker(s.work, s.export, &jobs.WorkerOptions{Timeout: time.Hour}); err != nil {
		return err
	}
	return s.work.Schedule("export", jobs.Daily(s.cfg.MessageExportSettings.DailyRunTime), messageExport{}, nil)
}

// export goes on behind the last file, so that each message is in one file, whoever exports, and however often a run is cut off.
func (s *Server) export(ctx context.Context, job *jobs.Job[messageExport]) error {
	last, err := s.exported(ctx)
	if err != nil {
		return err
	}
	for total := 0; ; {
		list, err := s.store.Since(ctx, last, time.Now().Add(-exportAge), exportBatch)
		if err != nil || len(list) == 0 {
			return err
		}
		switch err := s.writeExport(ctx, last, list); {
		case errors.Is(err, fs.ErrExist): // another run was quicker
			if last, err = s.exported(ctx); err != nil {
				return err
			}
			continue
		case err != nil:
			return err
		}
		last = list[len(list)-1].Seq
		total += len(list)
		if err := job.Progress(ctx, 100, fmt.Sprintf("%d messages exported", total)); err != nil {
			return err
		}
	}
}

// writeExport stores a file of messages, one a line, under the number behind which they come.
func (s *Server) writeExport(ctx context.Context, after int64, list []store.Message) error {
	var file bytes.Buffer
	z := gzip.NewWriter(&file)
	lines := json.NewEncoder(z)
	for _, m := range list {
		if err := lines.Encode(m); err != nil {
			return err
		}
	}
	if err := z.Close(); err != nil {
		return err
	}
	_, err := s.exports.WriteFile(ctx, fmt.Sprintf("messages/%019d.jsonl.gz", after), file.Bytes(), &filestore.PutOptions{
		IfAbsent: s.exports.Capabilities().IfAbsent, ContentType: "application/gzip",
		Metadata: map[string]string{exportLast: strconv.FormatInt(list[len(list)-1].Seq, 10)},
	})
	return err
}

// exportKey tells exports from files that other programs put beside them.
var exportKey = regexp.MustCompile(`^messages/\d{19}\.jsonl\.gz$`)

// exported is the number of the last message that a file has.
func (s *Server) exported(ctx context.Context) (int64, error) {
	newest := ""
	for o, err := range s.exports.List(ctx, "messages/", "") {
		if omitted, ok := errors.AsType[*filestore.OmittedError](err); ok && omitted.OnlyInvalidKeys() {
			break // Those files are not exports.
		}
		if err != nil {
			return 0, err
		}
		if exportKey.MatchString(o.Key) {
			newest = o.Key
		}
	}
	if newest == "" {
		return 0, nil
	}
	o, err := s.exports.Stat(ctx, newest)
	if err != nil {
		return 0, err
	}
	last, err := strconv.ParseInt(o.Metadata[exportLast], 10, 64)
	if err != nil {
		return 0, fmt.Errorf("export %q does not record its last message: remove it, and it is written again", newest)
	}
	return last, nil
}
