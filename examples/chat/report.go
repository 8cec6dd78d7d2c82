package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/internal/cli"
)

func reportCommands() []cli.Command {
	return []cli.Command{
		{Name: "create", Summary: "start a report of a period's messages, and print its name", Run: createReport},
		{Name: "get", Summary: "wait for a report and download it", Run: getReport},
	}
}

func createReport(ctx context.Context, args []string, out io.Writer) int {
	flags := flag.NewFlagSet("report create", flag.ContinueOnError)
	c := program.NewTarget(flags)
	var report server.Report
	flags.Func("from", "first `DAY` in UTC, or a time as in RFC 3339 (required)", timeFlag(&report.From, 0))
	flags.Func("to", "last `DAY` in UTC, or the time at which the period ends (required)", timeFlag(&report.To, 24*time.Hour))
	flags.Func("users", "only messages of these `NAMES`, separated by commas", listFlag(&report.Users))
	flags.Func("words", "only messages with one of these `WORDS`, separated by commas", listFlag(&report.Words))
	if _, code, ok := program.Parse(flags, args); !ok {
		return code
	}
	if report.From.IsZero() || report.To.IsZero() {
		program.Complain(errors.New("a report needs a period: give -from and -to"))
		return cli.ExitUsage
	}

	if _, err := c.Request(ctx, "reports", report, &report); err != nil {
		return program.Failed(err)
	}
	fmt.Fprintln(out, report.Name)
	return cli.ExitDone
}

// A request can hold these times and those between. The zero time would count as missing.
var (
	earliestTime = time.Time{}.Add(time.Millisecond)
	latestTime   = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
)

// timeFlag parses a time, or a day, which stands for the given time after its start.
func timeFlag(t *time.Time, intoDay time.Duration) func(string) error {
	return func(text string) error {
		if day, err := time.Parse(time.DateOnly, text); err == nil {
			*t = day.Add(intoDay)
		} else if *t, err = time.Parse(time.RFC3339, text); err != nil {
			return errors.New("write it as 2027-01-31 or 2027-01-31T09:00:00+01:00")
		}

		if t.Before(earliestTime) {
			*t = earliestTime
		} else if t.After(latestTime) {
			*t = latestTime
		}
		return nil
	}
}

func listFlag(list *[]string) func(string) error {
	return func(text string) error {
		*list = append(*list, strings.Split(text, ",")...)
		return nil
	}
}

func getReport(ctx context.Context, args []string, out io.Writer) int {
	flags := flag.NewFlagSet("report get", flag.ContinueOnError)
	c := program.NewTarget(flags)
	path := flags.String("o", "", "`FILE` to write (NAME.csv)")
	rest, code, ok := program.Parse(flags, args, "NAME")
	if !ok {
		return code
	}
	if rest[0] == "" { // as in a script whose "report create" has failed
		program.Complain(errors.New("the name is empty: give the one that `chat report create` printed"))
		return cli.ExitUsage
	}

	for reported := ""; ; time.Sleep(time.Second / 2) {
		res, err := requestReport(ctx, c, rest[0])
		if err != nil {
			return program.Failed(err)
		}
		if res.StatusCode == http.StatusOK {
			return saveReport(out, cmp.Or(*path, rest[0]+".csv"), res.Body)
		}

		message := messageOf(res)
		if res.StatusCode != http.StatusAccepted {
			return program.Failed(errors.New(message))
		}
		if message != reported {
			program.Complain(fmt.Errorf("waiting: %s", message))
			reported = message
		}
	}
}

// requestReport returns the response with its body unread. The console's client would hold the whole
// report in memory, and apply -timeout to the transfer.
func requestReport(ctx context.Context, c *cli.Target, name string) (*http.Response, error) {
	return cli.Call(ctx, c, func(client *console.Client, limited context.Context) (*http.Response, error) {
		ctx, cancel := context.WithCancelCause(ctx)
		defer context.AfterFunc(limited, func() { cancel(limited.Err()) })()
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, client.URL+"reports/"+url.PathEscape(name), nil)
		if err != nil {
			return nil, errors.New("the URL is not valid") // It may hold a password.
		}
		req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(client.Token))

		res, err := http.DefaultClient.Do(req)
		switch {
		case err != nil:
			return nil, err
		case res.StatusCode == http.StatusUnauthorized:
			return nil, &console.ResponseError{Method: req.Method, StatusCode: res.StatusCode, Message: messageOf(res)}
		case res.StatusCode == http.StatusOK && !strings.HasPrefix(res.Header.Get("Content-Type"), "text/csv"):
			res.Body.Close()
			return nil, errors.New("the response is not a report")
		}
		return res, nil
	})
}

// messageOf consumes a response that is not a report.
func messageOf(res *http.Response) string {
	defer res.Body.Close()
	var body struct{ Message string }
	_ = json.NewDecoder(io.LimitReader(res.Body, 64<<10)).Decode(&body) // The status has to do then.
	return cmp.Or(body.Message, res.Status)
}

// saveReport writes a temporary file, which only its owner can read, and renames it when it is complete.
func saveReport(out io.Writer, path string, report io.ReadCloser) int {
	defer report.Close()
	f, err := os.CreateTemp(filepath.Dir(path), ".report-")
	if err != nil {
		return program.Failed(fmt.Errorf("-o %q cannot be written: %w", path, err))
	}
	defer os.Remove(f.Name())

	size, err := io.Copy(f, report)
	if err = cmp.Or(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return program.Failed(fmt.Errorf("%q was not saved (%w): repeat the command", path, err))
	}
	fmt.Fprintf(out, "%s: %d bytes\n", path, size)
	return cli.ExitDone
}
