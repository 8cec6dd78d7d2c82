package server_test

import (
	"bytes"
	"encoding/csv"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/internal/testrig/timing"
	"github.com/nines-go/nines/jobs"
)

const reportsPath = "/admin/ha/reports"

// period returns a request for a report, with its bounds in milliseconds.
func period(from, to int64) server.Report {
	return server.Report{From: time.UnixMilli(from), To: time.UnixMilli(to)}
}

// createReport returns the path of the new report.
func (p *person) createReport(report server.Report) string {
	p.t.Helper()
	p.must(http.StatusOK, "POST", reportsPath, report, &report)
	return reportsPath + "/" + report.Name
}

// reportedTexts waits for a report, and returns its column "text".
func (p *person) reportedTexts(path string) (texts []string) {
	p.t.Helper()
	var res *http.Response
	var body []byte
	timing.Eventually(p.t, func() bool {
		var err error
		res, body, err = p.do("GET", path, nil)
		return err == nil && res.StatusCode != http.StatusAccepted
	})
	require.Equal(p.t, http.StatusOK, res.StatusCode, "%s", body)
	require.Contains(p.t, res.Header.Get("Content-Disposition"), "attachment")
	require.Equal(p.t, "no-store", res.Header.Get("Cache-Control"))

	rows, err := csv.NewReader(bytes.NewReader(body)).ReadAll()
	require.NoError(p.t, err)
	require.Equal(p.t, "text", rows[0][5])
	for _, row := range rows[1:] {
		texts = append(texts, row[5])
	}
	return texts
}

// Only b runs jobs, and a serves what it has written.
func TestReport(t *testing.T) {
	t.Parallel()
	var cfg settings.Config
	a, b := two(t, func(c *settings.Config) {
		c.MessageExportSettings.EnableExport = true
		c.JobSettings.RunJobs = c.ClusterSettings.NodeName == "b"
		cfg = *c
	})
	operator := operatorAt(a)
	ann := signUp(t, b.url, "ann")
	signUp(t, b.url, "ben")
	operator.changeUser(http.StatusOK, "ben", "delete", "")

	// The last messages fill two batches, and have the same time.
	db := openDatabase(t, cfg)
	_, err := db.Exec(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i<2000),
		m(name, text, at) AS (VALUES ('ann', 'early', 9), ('ann', 'Straße', 5), ('ann', 'İzmir', 6), ('ann', '=Café', 10), ('ben', 'ΟΔΟΣ 100%', 11),
			('ann', 'a "b",' || char(10) || 'c', 19) UNION ALL SELECT 'ann', i, 20 FROM n)
		INSERT INTO chat_messages (id, room, user_name, client, number, text, file, created_at)
		SELECT text, 'lobby', name, '', 0, text, '', at FROM m`)
	require.NoError(t, err)
	var many []string
	for i := range 2000 {
		many = append(many, fmt.Sprint(i+1))
	}

	for _, c := range []struct {
		from, to           int64
		users, words, want []string
	}{
		{from: 10, to: 20, want: []string{"'=Café", "ΟΔΟΣ 100%", "a \"b\",\nc"}},
		{from: 20, to: 21, want: many},
		{from: 21, to: 30},
		{from: 0, to: 30, users: []string{"Ben"}, want: []string{"ΟΔΟΣ 100%"}},
		{from: 0, to: 30, words: []string{"AFE\u0301", "οδος", "2000"}, want: []string{"'=Café", "ΟΔΟΣ 100%", "2000"}},
		{from: 0, to: 30, words: []string{"STRASSE", "izmir"}, want: []string{"Straße", "İzmir"}},
		{from: 0, to: 30, users: []string{"ann"}, words: []string{"%", "earl"}, want: []string{"early"}},
	} {
		report := period(c.from, c.to)
		report.Users, report.Words = c.users, c.words
		require.Equal(t, c.want, operator.reportedTexts(operator.createReport(report)), "%+v", report)
	}

	path := operator.createReport(period(9, 10))
	require.Equal(t, []string{"early"}, operatorAt(b).reportedTexts(path))
	ann.visitor = true
	ann.must(http.StatusUnauthorized, "GET", path, nil, nil)
	ann.must(http.StatusUnauthorized, "POST", reportsPath, period(9, 10), nil)
	ann.must(http.StatusNotFound, "GET", "/api/v4/files/export/reports/"+filepath.Base(path)+".csv", nil, nil)

	for _, name := range []string{"20270101-000000-aaaaaaaa", "..%2Fanchor"} {
		operator.must(http.StatusNotFound, "GET", reportsPath+"/"+name, nil, nil)
	}
	withFilter := func(name string, values ...string) any {
		return map[string]any{"from": time.UnixMilli(1), "to": time.UnixMilli(2), name: values}
	}
	for _, bad := range []any{
		period(10, 10), server.Report{To: time.Now()}, withFilter("users", "nobody"), withFilter("users", ""),
		withFilter("words", " "), withFilter("word", "a"), withFilter("words", strings.Repeat("a", 32<<10)),
	} {
		operator.must(http.StatusBadRequest, "POST", reportsPath, bad, nil)
	}
	operator.must(http.StatusOK, "POST", reportsPath, withFilter("words", strings.Repeat("a", 31<<10)), nil)
}

// A message that cannot be read stops the job after its first batch.
func TestReportIsWholeOrMissing(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	cfg.MessageExportSettings.EnableExport = true
	operator := operatorAt(start(t, cfg, server.Options{}))
	db := openDatabase(t, cfg)
	_, err := db.Exec(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i<1001)
		INSERT INTO chat_messages (id, room, user_name, client, number, text, file, created_at)
		SELECT i, 'lobby', 'ann', '', IIF(i=1001, 'no number', 0), i, '', i FROM n`)
	require.NoError(t, err)

	path := operator.createReport(period(0, 2000))
	var job jobs.Info
	await := func(done func() bool) {
		timing.Eventually(t, func() bool {
			var list []jobs.Info
			operator.must(http.StatusOK, "GET", "/admin/ha/jobs.json", nil, &list)
			for _, j := range list {
				if j.Kind == (server.Report{}).Kind() {
					job = j
				}
			}
			return done()
		})
	}
	act := func(action string) {
		operator.must(http.StatusOK, "POST", "/admin/ha/action", map[string]string{"card": "jobs", "action": action, "arg": fmt.Sprint(job.ID)}, nil)
	}

	await(func() bool { return strings.Contains(job.Error, "the report is incomplete") })
	act("cancel job")
	await(func() bool { return !job.Finished.IsZero() })
	var failure struct{ Message string }
	operator.must(http.StatusNotFound, "GET", path, nil, &failure)
	require.Contains(t, failure.Message, fmt.Sprint("chat jobs retry ", job.ID))
	_, err = os.Stat(filepath.Join(cfg.FileSettings.Directory, "export/reports", filepath.Base(path)+".csv"))
	require.ErrorIs(t, err, os.ErrNotExist)

	_, err = db.Exec(`UPDATE chat_messages SET number=0 WHERE id='1001'`)
	require.NoError(t, err)
	act("retry job")
	require.Len(t, operator.reportedTexts(path), 1001)
}

func TestReportsNeedExportsAndUnprotectedData(t *testing.T) {
	t.Parallel()
	for code, protected := range map[int]bool{http.StatusConflict: false, http.StatusForbidden: true} {
		cfg := config(t.TempDir())
		cfg.MessageExportSettings.EnableExport = protected
		cfg.ServiceSettings.ConsoleProtectData = protected
		operator := operatorAt(start(t, cfg, server.Options{}))
		operator.must(code, "POST", reportsPath, period(0, 1), nil)
		operator.must(code, "GET", reportsPath+"/20270101-000000-aaaaaaaa", nil, nil)
	}
}
