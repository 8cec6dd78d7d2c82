package main

import (
	"context"
	"database/sql"
	"fmt"
	"math"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jmoiron/sqlx"
)

type (
	pgxTx = pgx.Tx
	sqlTx = *sql.Tx
)

func init() {
	products["jobs"] = jobsRows
	groupsOf["jobs"] = []string{
		"requests", "results", "distant", "default", "tuned", "mysql", "backlog", "rules", "sqlite", "bulk", "unique",
		"schedules", "snapshot", "history", "start", "memory",
	}
}

// jobsRows measures no-op jobs: the throughput of one process on a full queue, the time from
// Enqueue to the start, and bulk inserts. Each round uses a fresh database on one server, and the
// libraries take turns. River uses pgx; on PostgreSQL, nines uses lib/pq unless the row's name says
// pgx.
//
// Each group includes the plain jobs that its ratios need.
func jobsRows(b *bench) (rows []row, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%v", p)
		}
	}()
	switch b.group {
	case "schedules":
		return scheduleRows(b)
	case "requests":
		return requestRows(b)
	case "results":
		return resultRows(b)
	case "distant":
		return distantRows(b)
	}

	n, few, finished := 50_000, 4_000, 1_000_000
	if b.quick {
		n, few = 20_000, 2_000
	}
	tuned := map[string]int{"default": 2000}
	figures := map[string][]float64{}
	add := func(name string, v float64) { figures[name] = append(figures[name], v) }
	round := func(group string, fn func(t *labTB)) {
		if group != b.group {
			return
		}
		t := &labTB{}
		defer t.end()
		fn(t)
	}
	ours := func(t *labTB, kind string, queues map[string]int, n int) float64 {
		db, _ := jobsDatabase(t, kind)
		return oursWork(db, queues, n)
	}
	for i := range b.rounds {
		for _, group := range []string{"default", "backlog", "rules", "history"} {
			round(group, func(t *labTB) { add("default.ours", ours(t, "postgres", nil, n)) })
		}
		if i == 0 || !b.quick { // its fetch cooldown decides, so it hardly varies
			round("default", func(t *labTB) {
				add("default.river", riverPostgres(t, func(r riverBench[pgxTx]) float64 { return r.work(false, few) }))
			})
		}
		round("tuned", func(t *labTB) { add("tuned.ours", ours(t, "postgres", tuned, n)) })
		round("tuned", func(t *labTB) {
			add("tuned.river", riverPostgres(t, func(r riverBench[pgxTx]) float64 { return r.work(true, n) }))
		})
		for _, kind := range []string{"mariadb", "mysql"} {
			round("mysql", func(t *labTB) { add(kind+".ours", ours(t, kind, nil, n)) })
			round("mysql", func(t *labTB) {
				db, _ := jobsDatabase(t, kind)
				add(kind+".bare", bareMySQLWork(db, n))
			})
		}
		for _, cause := range []string{"kind", "limit", "order"} {
			round("backlog", func(t *labTB) {
				db, _ := jobsDatabase(t, "postgres")
				oursBacklog(db, cause, 300_000)
				add(cause+".ours", oursWork(db, nil, n))
			})
		}
		for _, rule := range []string{"order", "batch", "tenant", "throttled"} {
			round("rules", func(t *labTB) {
				db, _ := jobsDatabase(t, "postgres")
				if rule == "throttled" {
					oursThrottle(db, 600)
				}
				add("with."+rule+".ours", oursWorkWith(db, nil, n, oursFillWith(rule)))
			})
		}
		round("sqlite", func(t *labTB) { add("sqlite.ours", ours(t, "sqlite", nil, n)) })
		round("sqlite", func(t *labTB) {
			db, _ := jobsDatabase(t, "sqlite")
			add("sqlite.river", riverSQLite(db, func(r riverBench[sqlTx]) float64 { return r.work(true, few*2) }))
		})
		round("bulk", func(t *labTB) {
			db, _ := jobsDatabase(t, "postgres")
			add("bulk.ours", oursFill(oursRunner(db, nil, nil), n))
		})
		round("bulk", func(t *labTB) {
			add("bulk.river", riverPostgres(t, func(r riverBench[pgxTx]) float64 { return r.fill(r.client(false, nil), n) }))
		})
		round("unique", func(t *labTB) {
			db, _ := jobsDatabase(t, "postgres")
			add("unique.ours", oursFillUnique(oursRunner(db, nil, nil), n))
		})
		round("unique", func(t *labTB) {
			add("unique.river", riverPostgres(t, func(r riverBench[pgxTx]) float64 { return r.fillUnique(n) }))
		})
		for suffix, open := range map[string]bool{".none": false, "": true} {
			round("snapshot", func(t *labTB) {
				db, _ := jobsDatabase(t, "postgres")
				holdSnapshot(t, db, open)
				oursWork(db, tuned, 100_000)
				add("snapshot"+suffix+".ours", oursWork(db, nil, n))
			})
			round("snapshot", func(t *labTB) {
				add("snapshot"+suffix+".river", riverPostgres(t, func(r riverBench[pgxTx]) float64 {
					holdSnapshot(t, r.db, open)
					r.work(true, 100_000)
					return r.work(true, n)
				}))
			})
		}
		round("history", func(t *labTB) {
			db, _ := jobsDatabase(t, "postgres")
			oursHistory(db, finished)
			add("history.ours", oursWork(db, nil, n))
		})
	}
	for i := range b.rounds {
		count := 250
		if b.quick {
			count = 100
		}
		for suffix, kind := range map[string]string{"": "postgres", ".pgx": "pgx"} {
			round("start", func(t *labTB) {
				db, _ := jobsDatabase(t, kind)
				ms := oursLatency(db, 50, count)
				add("p50"+suffix+".ours", quantile(ms, 0.5))
				add("p99"+suffix+".ours", quantile(ms, 0.99))
			})
		}
		for name, tuned := range map[string]bool{"river": false, "river tuned": true} {
			if b.quick && i > 0 && !tuned {
				continue
			}
			round("start", func(t *labTB) {
				ms := riverPostgres(t, func(r riverBench[pgxTx]) []float64 { return r.latency(tuned, 50, count) })
				add("p50."+name, quantile(ms, 0.5))
				add("p99."+name, quantile(ms, 0.99))
			})
		}
	}
	round("memory", func(t *labTB) {
		db, _ := jobsDatabase(t, "postgres")
		add("memory.ours", oursMemory(db, 1_000_000))
	})
	of := func(name string) float64 {
		if len(figures[name]) == 0 {
			return 0
		}
		return median(figures[name])
	}
	make := func(name, unit, key string) row {
		r := row{Name: "jobs." + name, Unit: unit, Ours: of(key + ".ours"), Limit: of(key + ".bare"), Peers: map[string]float64{}}
		for _, peer := range []string{"river", "river tuned"} {
			if xs := figures[key+"."+peer]; len(xs) > 0 {
				r.Peers[peer] = median(xs)
			}
		}
		return r
	}
	history := make("throughput.history", "jobs/s", "history")
	history.Limit = of("default.ours")
	behind := func(cause string, part float64, what string) row {
		return make("throughput.behind."+cause, "jobs/s", cause).
			atLeast(part, of("default.ours"), "an empty table, behind 300,000 jobs of "+what)
	}
	return slices.DeleteFunc([]row{
		make("throughput.default", "jobs/s", "default").atLeast(15, of("default.river"), "River's defaults"),
		make("throughput.tuned", "jobs/s", "tuned").atLeast(2, of("tuned.river"), "River tuned"),
		make("throughput.mariadb", "jobs/s", "mariadb").atLeast(0.8, of("mariadb.bare"), "bare statements on the same server"),
		make("throughput.mysql", "jobs/s", "mysql").atLeast(0.8, of("mysql.bare"), "bare statements on the same server"),
		behind("kind", 0.8, "another kind"), behind("limit", 0.9, "a blocked LimitKey"), behind("order", 0.8, "a blocked OrderKey"),
		make("throughput.orderkeys", "jobs/s", "with.order").atLeast(0.6, of("default.ours"), "plain jobs, each with its own OrderKey"),
		make("throughput.batches", "jobs/s", "with.batch").atLeast(0.6, of("default.ours"), "plain jobs, in batches of 1,000"),
		make("throughput.tenants", "jobs/s", "with.tenant").atLeast(0.6, of("default.ours"), "plain jobs, of five tenants"),
		make("throughput.tenants.throttled", "jobs/s", "with.throttled").atLeast(0.6, of("default.ours"), "plain jobs, of five tenants beside 600 throttled ones"),
		make("throughput.snapshot", "jobs/s", "snapshot").atLeast(0.7, of("snapshot.none.ours"), "no snapshot, after 100,000 jobs"),
		make("throughput.snapshot.none", "jobs/s", "snapshot.none"),
		make("memory.keys", "MiB", "memory"),
		make("throughput.sqlite", "jobs/s", "sqlite").atLeast(5, of("sqlite.river"), "River on SQLite"),
		history.atLeast(0.9, of("default.ours"), fmt.Sprintf("an empty table, with %d finished rows", finished)),
		make("bulk", "jobs/s", "bulk").atLeast(1, of("bulk.river"), "River's InsertManyFast"),
		make("bulk.unique", "jobs/s", "unique").atLeast(1, of("unique.river"), "River's InsertMany, with 1,000 new keys a call"),
		make("start.p50", "ms", "p50").atMost(1, of("p50.river tuned"), "River tuned, at 50/s"),
		make("start.p50.pgx", "ms", "p50.pgx").atMost(1, of("p50.river tuned"), "River tuned, on the same driver"),
		make("start.p99", "ms", "p99").atMost(1, 15, "15 ms, at 50/s by default"),
	}, func(r row) bool { return r.Ours == 0 || math.IsInf(r.Ratio, 0) }), nil
}

// holdSnapshot keeps a snapshot open until the end of the round, as a backup does, if open is set.
func holdSnapshot(t *labTB, db *sqlx.DB, open bool) {
	if open {
		tx := db.MustBeginTx(context.Background(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead, ReadOnly: true})
		t.Cleanup(func() { _ = tx.Rollback() })
		tx.MustExec(`SELECT 1`)
	}
}

func quantile(xs []float64, q float64) float64 {
	xs = slices.Sorted(slices.Values(xs))
	return xs[min(int(math.Ceil(q*float64(len(xs)))), len(xs))-1]
}
