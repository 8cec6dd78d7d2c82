package server

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"

	"github.com/nines-go/nines/examples/chat/internal/api"
	"github.com/nines-go/nines/examples/chat/internal/export"
	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/filehttp"
	"github.com/nines-go/nines/jobs"
)

const (
	reportBatch      = 1000     // messages in memory
	maxReportRequest = 32 << 10 // bytes
)

// Report is the job that writes a compliance report, and the request for one.
type Report struct {
	// The server chooses the name. The job's ID would not do, because a restore repeats IDs.
	Name  string    `json:"name"`
	From  time.Time `json:"from"`
	To    time.Time `json:"to"`              // the first moment after the period
	Users []string  `json:"users,omitempty"` // only the messages of these
	Words []string  `json:"words,omitempty"` // only the messages that contain one of these
}

// Kind names the job.
func (Report) Kind() string { return "compliance-report" }

var reportName = regexp.MustCompile(`^\d{8}-\d{6}-[a-z2-7]{8}$`)

func reportKey(name string) string { return "reports/" + name + ".csv" }

// selects reports whether a message of the period belongs in the report.
func (r Report) selects(m store.Message) bool {
	if len(r.Users) > 0 && !slices.Contains(r.Users, m.User) {
		return false
	}
	if len(r.Words) == 0 {
		return true
	}
	text := foldText(m.Text)
	return slices.ContainsFunc(r.Words, func(word string) bool { return strings.Contains(text, word) })
}

// foldText returns the form in which words are compared. Folding equates ß with ss, but would keep
// the Turkish forms of the letter i apart.
func foldText(text string) string {
	return norm.NFC.String(cases.Fold().String(strings.ToUpper(strings.ToLower(text))))
}

// writeReport stores the report as a whole, or not at all. Each attempt starts from the beginning.
func (s *Server) writeReport(ctx context.Context, job *jobs.Job[Report]) error {
	content, w := io.Pipe()
	var wg sync.WaitGroup
	wg.Go(func() {
		err := s.encodeReport(ctx, w, job)
		if err != nil { // Put would take the io.EOF of a lost database for the end of the report.
			err = fmt.Errorf("the report is incomplete: %v", err)
		}
		w.CloseWithError(err)
	})
	defer wg.Wait()
	defer content.Close()

	_, err := s.exports.Put(ctx, reportKey(job.Args.Name), content, &filestore.PutOptions{ContentType: export.CSV.ContentType})
	return err
}

// encodeReport selects the messages here and not in SQL, so that no query runs for long, and all
// databases give the same result.
func (s *Server) encodeReport(ctx context.Context, w io.Writer, job *jobs.Job[Report]) error {
	if _, err := io.WriteString(w, export.CSVHeader); err != nil {
		return err
	}

	report := job.Args
	last := store.Message{At: report.From.UnixMilli(), Seq: math.MinInt64}
	for total := 0; ; {
		list, err := s.store.Following(ctx, last, report.To, reportBatch)
		if err != nil {
			return err
		}
		more := len(list) == reportBatch
		if more {
			last = list[len(list)-1]
		}

		list = slices.DeleteFunc(list, func(m store.Message) bool { return !report.selects(m) })
		if len(list) > 0 { // A pipe passes an empty write on, and readers give up after many of those.
			if _, err := w.Write(export.AppendCSV(nil, list)); err != nil {
				return err
			}
		}
		total += len(list)
		if err := job.Progress(ctx, 100, fmt.Sprintf("%d messages in report %s", total, report.Name)); err != nil || !more {
			return err
		}
	}
}

// withReports passes requests on if this server offers reports.
func (s *Server) withReports(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch {
		case s.cfg.ServiceSettings.ConsoleProtectData:
			api.Fail(w, http.StatusForbidden, "ServiceSettings.ConsoleProtectData keeps messages from the admin token: use a server without it")
		case s.exports == nil:
			api.Fail(w, http.StatusConflict, "reports need the store of exports: set MessageExportSettings.EnableExport on all servers and restart them")
		default:
			next(w, r)
		}
	}
}

// createReport enqueues a Report, and responds with it.
func (s *Server) createReport(w http.ResponseWriter, r *http.Request) {
	var report Report
	body := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxReportRequest))
	body.DisallowUnknownFields() // A misspelled filter would select everything.
	if err := body.Decode(&report); err != nil {
		api.Fail(w, http.StatusBadRequest, fmt.Sprintf("the request is not a report (%v): send {from, to, users, words} in at most 32 KiB", err))
		return
	}
	if report.From.IsZero() || !report.From.Before(report.To) {
		api.Fail(w, http.StatusBadRequest, "the period is missing or empty: give from, and a later to")
		return
	}

	for i, word := range report.Words {
		report.Words[i] = foldText(strings.TrimSpace(word))
		if report.Words[i] == "" {
			api.Fail(w, http.StatusBadRequest, "one of the words is empty: remove it")
			return
		}
	}
	for i, name := range report.Users {
		report.Users[i], _ = api.AccountName(name) // The demo has names that break the rule.
		if _, err := s.store.User(r.Context(), report.Users[i]); errors.Is(err, store.ErrNotFound) {
			api.Fail(w, http.StatusBadRequest, fmt.Sprintf("there never was a user %.40q: `chat user list` shows the names", name))
			return
		} else if err != nil {
			s.api.Broken(w, r, err)
			return
		}
	}

	report.Name = time.Now().UTC().Format("20060102-150405-") + strings.ToLower(rand.Text()[:8])
	if _, err := s.work.Enqueue(r.Context(), report, &jobs.EnqueueOptions{UniqueKey: report.Name}); err != nil {
		s.api.Broken(w, r, err)
		return
	}
	s.log.Info("an operator requested a report", "report", report.Name, "client", r.RemoteAddr)
	api.Reply(w, http.StatusOK, report)
}

// serveReport responds with a report's file, or with status 202 while its job is unfinished.
func (s *Server) serveReport(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("name")
	missing := fmt.Sprintf("there is no report %.40q: give the name that `chat report create` printed", name)
	if !reportName.MatchString(name) {
		api.Fail(w, http.StatusNotFound, missing)
		return
	}

	// The job comes first, so that one that ends in between is not taken for a missing report. A
	// report outlives its job.
	for job, err := range s.work.List(r.Context(), jobs.Filter{Kind: Report{}.Kind(), UniqueKey: name, Limit: 1}) {
		switch {
		case err != nil:
			s.api.Broken(w, r, err)
			return
		case job.Finished.IsZero():
			api.Fail(w, http.StatusAccepted, fmt.Sprintf("job %d is %s", job.ID, job.State))
			return
		case job.State != jobs.StateSucceeded:
			missing = fmt.Sprintf("the report was not written (%s: %s): run `chat jobs retry %d`", job.State, job.Error, job.ID)
		}
	}

	f, err := s.exports.Open(r.Context(), reportKey(name))
	if errors.Is(err, fs.ErrNotExist) {
		api.Fail(w, http.StatusNotFound, missing)
		return
	} else if err != nil {
		s.api.Broken(w, r, err)
		return
	}
	defer f.Close()

	s.log.Info("an operator downloads a report", "report", name, "client", r.RemoteAddr)
	filehttp.ServeFile(w, r, f, &filehttp.Options{ContentType: export.CSV.ContentType, CacheControl: "no-store", Logger: s.log})
}
