package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/nines-go/nines/internal/part/inspect"
)

var jobStates = []string{
	"pending", "running", "retryable", "cancel requested",
	"succeeded", "warning", "failed", "skipped", "cancelled", "discarded",
}

// jobFilter has the fields of jobs.Filter that the browser offers.
type jobFilter struct {
	IDs      []int64  `json:"ids"` // empty but not nil selects no job
	Kind     string   `json:"kind,omitempty"`
	Queue    string   `json:"queue,omitempty"`
	Schedule string   `json:"schedule,omitempty"`
	States   []string `json:"states,omitempty"`
	Before   int64    `json:"before,omitempty"`
	Limit    int      `json:"limit,omitempty"`
	Batch    int64    `json:"batch,omitempty"`
	MinID    int64    `json:"minid,omitempty"`
}

func parseJobFilter(query url.Values) (jobFilter, error) {
	var errs []error
	number := func(name, text string) int64 {
		n, err := strconv.ParseInt(text, 10, 64)
		if errors.Is(err, strconv.ErrRange) && n > 0 {
			errs = append(errs, fmt.Errorf("%s is %.40q, which is too large: give at most %d", name, text, n))
		} else if err != nil || n < 1 {
			errs = append(errs, fmt.Errorf("%s is %.40q: give a positive number", name, text))
		}
		return n
	}

	f := jobFilter{
		Kind:     query.Get("kind"),
		Queue:    query.Get("queue"),
		Schedule: query.Get("schedule"),
		States:   query["state"],
		Limit:    jobPage,
	}

	for _, id := range query["id"] {
		f.IDs = append(f.IDs, number("id", id))
	}
	if query.Has("before") {
		f.Before = number("before", query.Get("before"))
	}
	if query.Has("batch") {
		f.Batch = number("batch", query.Get("batch"))
	}
	if query.Has("limit") {
		limit := number("limit", query.Get("limit"))
		f.Limit = int(limit)
		if limit > maxJobPage {
			errs = append(errs, fmt.Errorf("limit is %d: ask for at most %d jobs", limit, maxJobPage))
		}
	}
	return f, errors.Join(append(errs, f.validate())...)
}

func (f jobFilter) validate() error {
	for _, state := range f.States {
		if !slices.Contains(jobStates, state) {
			return fmt.Errorf("%.40q is not a job state: use %s", state, strings.Join(jobStates, ", "))
		}
	}

	for _, name := range []string{f.Kind, f.Queue, f.Schedule} {
		if !utf8.ValidString(name) || strings.Contains(name, "\x00") {
			return fmt.Errorf("%.40q is not a name: use UTF-8 without NUL", name)
		}
	}
	if f.Before < 0 || f.Limit < 0 || f.Batch < 0 {
		return errors.New("before, limit or batch is negative: leave it out")
	}
	return nil
}

// The table has no index for most filters, so one statement could scan all of it and hold a
// connection for seconds. A search therefore reads it in windows of IDs, and a request ends when
// its time is used. Only tests change these.
var (
	jobWindow     int64 = 20_000
	jobSearchTime       = 100 * time.Millisecond
)

// needsWindow reports whether a search for f may have to read many jobs that do not match.
func (f jobFilter) needsWindow() bool {
	selective := f.Kind+f.Queue+f.Schedule != "" || len(f.States) > 0 || f.Batch != 0
	return f.IDs == nil && selective
}

// searchJobs returns up to f.Limit jobs, newest first. If next is not 0, older jobs may match too,
// and the search continues with f.Before set to next.
func searchJobs(ctx context.Context, source *inspect.Part, f jobFilter) (list []job, next int64, err error) {
	browse := func(f jobFilter) (found []job, err error) {
		filter, _ := json.Marshal(f) // a filter always encodes
		infos, err := source.Browse(ctx, filter)
		if err != nil {
			return nil, err
		}
		err = json.Unmarshal(encode(infos), &found)
		return found, err
	}

	limit := f.Limit
	deadline := time.Now().Add(jobSearchTime)
	for {
		// A window begins at the newest job that still exists, which skips the IDs of pruned ones.
		if f.needsWindow() {
			newest, err := browse(jobFilter{Before: f.Before, Limit: 1})
			if err != nil || len(newest) == 0 {
				return list, 0, err
			}
			f.MinID = max(newest[0].ID-jobWindow+1, 0)
		}

		f.Limit = limit + 1 - len(list) // the extra job shows that there is another page
		found, err := browse(f)
		list = append(list, found...)
		switch {
		case len(list) > limit:
			return list[:limit], list[limit-1].ID, nil
		case err != nil || f.MinID <= f.Batch:
			// Without an error, no older job can match. MinID is 0 in the last window or without
			// windows, and a batch is older than its members.
			return list, 0, err
		case !time.Now().Before(deadline):
			return list, f.MinID, nil
		}
		f.Before = f.MinID
	}
}
