package main

import (
	"strings"
	"testing"
	"time"
)

var tinyCalls = callOptions{RoundTrip: time.Millisecond, Small: 10, Large: 100_000, Few: 1, Many: 20}

func TestEveryCallRuns(t *testing.T) {
	for _, driver := range callDrivers {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			var last row
			b := &bench{group: driver, rounds: 1, length: 50 * time.Millisecond, calls: tinyCalls}
			b.report = func(rows ...row) {
				last = rows[0]
				if last.Unit == "ms" && !(last.Ratio > 0 && last.Limit > 0) {
					t.Errorf("%+v has no ratio", last)
				}
			}
			if _, err := b.measureProduct(callRows); err != nil || !strings.HasSuffix(last.Name, "stop.peers") {
				t.Errorf("after %s: %v", last.Name, err)
			}
		})
	}
}

func TestIdleNodesAreCounted(t *testing.T) {
	lab := &labTB{}
	defer lab.end()
	rows := idleRows(lab, tinyCalls, 10*time.Second)
	if len(rows) != 3*len(callDrivers) {
		t.Fatal(rows)
	}
	for _, r := range rows {
		if !strings.HasSuffix(r.Name, ".cache") && r.Ours < 5 {
			t.Errorf("five nodes cost less than one each: %+v", r)
		}
	}
}

func TestProxyCountsEachStatementOnce(t *testing.T) {
	lab := &labTB{}
	defer lab.end()
	for _, kind := range callDrivers {
		driver, dsn := lab.database(kind)
		r := newCallRig(lab, tinyCalls, driver, dsn)
		update := `UPDATE bare SET content=$1 WHERE id=0`
		if driver == "mysql" {
			update = strings.Replace(update, "$1", "?", 1)
		}

		s := r.during(func() {
			got(r.bare.Exec(`DELETE FROM bare WHERE id=1`))
			got(r.bare.Exec(update, randomBytes(1<<20))) // It takes many reads.
			got(r.bare.Exec(update, randomBytes(1)))
		})
		if s.count("DELETE") != 1 || s.count(update) != 2 || s.count("bare") != 3 {
			t.Errorf("%s: %v", kind, s.sent)
		}
	}
}

func TestCallFlagsAreChecked(t *testing.T) {
	for _, change := range []func(*callOptions){
		func(o *callOptions) { o.RoundTrip = -1 },
		func(o *callOptions) { o.Few = 0 },
		func(o *callOptions) { o.Match = "(" },
	} {
		opts := defaultCallOptions
		change(&opts)
		if opts.check() == nil {
			t.Errorf("%+v is accepted", opts)
		}
	}
	if err := (callOptions{Small: 1, Large: 1, Few: 1, Many: 1}).check(); err != nil {
		t.Error(err)
	}
}

func TestCallTables(t *testing.T) {
	var out strings.Builder
	callTables(&out, []row{
		{Name: "calls.pgx.put.small", Title: "Put", Limit: 20, Ratio: 1.04},
		{Name: "calls.pgx.put.small.statements", Ours: 1},
		{Name: "calls.pgx.put.large", Title: "Put", Limit: 50, Ratio: 12.3},
		{Name: "calls.mysql.backlog", Title: "Jobs", Ours: 7940},
	})
	want := `
| Call, as a multiple of its floor | pgx | lib/pq | MySQL |
|---|---|---|---|
| Put | 1.0; 12 |  |  |

| Count | pgx | lib/pq | MySQL |
|---|---|---|---|
| Jobs |  |  | 7,900 |
`
	if out.String() != want {
		t.Error(out.String())
	}
}
