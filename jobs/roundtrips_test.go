package jobs_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/jobs/internal/store"
)

// meteredRunner returns a Runner that does not run, and a function that counts the server's
// responses during a call. That is an upper bound of the round trips.
func (b *testbed) meteredRunner() (*jobs.Runner, func(func()) int64) {
	link, dsn := b.behindProxy()
	r := b.runner(func(cfg *jobs.Config) { cfg.DB = open(b.t, b.driver, dsn) })
	var responses atomic.Int64
	link.swallow.Store(new(func() bool { responses.Add(1); return false }))

	return r, func(call func()) int64 {
		call() // It may dial, and prepare its statements.
		least := int64(1 << 62)
		for range 3 { // A stall of the machine adds a ping, or divides a response.
			before := responses.Load()
			call()
			least = min(least, responses.Load()-before)
		}
		return least
	}
}

func TestEnqueueTakesOneRoundTripWithPgx(t *testing.T) {
	onEngines(t, []string{"pgx"}, func(t *testing.T, b *testbed) {
		r, count := b.meteredRunner()
		require.EqualValues(t, 1, count(func() { b.put(r, "", nil) }))
	})
}

func TestEnqueueManyTakesOneRoundTripWithPgx(t *testing.T) {
	onEngines(t, []string{"pgx"}, func(t *testing.T, b *testbed) {
		r, count := b.meteredRunner()
		for _, n := range []int{7, 700} {
			require.EqualValues(t, 1, count(func() {
				inserted, err := r.EnqueueMany(t.Context(), slices.Repeat([]jobs.Args{note{}}, n), nil)
				require.NoError(t, err)
				require.Equal(t, n, inserted)
			}), n)
		}
	})
}

func TestListTakesOneRoundTripForAPage(t *testing.T) {
	onEngines(t, []string{"postgres", "pgx", "mariadb"}, func(t *testing.T, b *testbed) {
		r, count := b.meteredRunner()
		id := b.put(r, "", nil)
		require.EqualValues(t, 1, count(func() {
			for info, err := range r.List(t.Context(), jobs.Filter{Queue: "default"}) {
				require.NoError(t, err)
				require.Equal(t, id, info.ID)
			}
		}))
	})
}

func TestListYieldsEachJobOnceAcrossPagesThatGrow(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		r := b.runner(nil)
		_, err := r.EnqueueMany(t.Context(), slices.Repeat([]jobs.Args{note{}}, 1300), nil)
		require.NoError(t, err)

		for limit, want := range map[int]int{0: 1300, 200: 200, 201: 201, 1200: 1200, 1201: 1201} {
			var ids []int64
			for info, err := range r.List(t.Context(), jobs.Filter{Limit: limit}) {
				require.NoError(t, err)
				ids = append(ids, -info.ID)
			}
			require.True(t, slices.IsSorted(ids))
			require.Len(t, slices.Compact(ids), want)
		}
	})
}

func TestCancelOfAPlainJobNeedsNoTransaction(t *testing.T) {
	withRowLocks(t, false, func(t *testing.T, b *testbed) {
		r, count := b.meteredRunner()
		ids := []int64{b.put(r, "", nil), b.put(r, "", nil), b.put(r, "", nil), b.put(r, "", nil)}
		follower := b.put(r, "", &jobs.EnqueueOptions{After: jobs.After(ids[0])})
		_, err := r.Store().Dependencies().Link(t.Context())
		require.NoError(t, err)

		require.LessOrEqual(t, count(func() {
			require.NoError(t, r.Cancel(t.Context(), ids[0]))
			require.EqualValues(t, store.Done, b.number(`SELECT state FROM nines_jobs WHERE id=?`, ids[0]))
			ids = ids[1:]
		}), int64(4))
		require.Equal(t, "cancelled", b.info(r, follower).State)
	})
}

func TestClaimOfAnEmptyQueueIsOneStatementOnMySQL(t *testing.T) {
	onEngines(t, []string{"mariadb", "mysql8"}, func(t *testing.T, b *testbed) {
		r, count := b.meteredRunner()
		require.NoError(t, r.Migrate(t.Context()))
		require.NoError(t, r.Store().Nodes().Register(t.Context(), store.Node{ID: "me"}))
		claim := func() []store.Claimed {
			claimed, _, err := r.Store().Claims().Claim(t.Context(),
				store.Claim{Owner: "me", Queue: "default", Kinds: []store.Kind{{Name: "note"}}, Limit: 10, LikelyEmpty: true})
			require.NoError(t, err)
			return claimed
		}

		require.EqualValues(t, 1, count(func() { require.Empty(t, claim()) }))
		b.put(r, "", nil)
		require.Len(t, claim(), 1)
	})
}

func TestHeadStartFollowsTheDistanceWithinBounds(t *testing.T) {
	require.Equal(t, 25*time.Millisecond, jobs.HeadStartAfter(time.Millisecond))
	require.Equal(t, 200*time.Millisecond, jobs.HeadStartAfter(40*time.Millisecond))
	require.Equal(t, 300*time.Millisecond, jobs.HeadStartAfter(time.Minute), "a stalled node must not keep a job from the others")
}

func TestOnlyAJobThatIsDueSoonWakesTheNodes(t *testing.T) {
	t.Parallel()
	simulatedOnAny(t, func(t *testing.T, b *testbed) {
		w := &fakeCluster{}
		wakeups := countWakeups(w)
		r := b.runner(func(cfg *jobs.Config) { cfg.DB, cfg.Cluster = localClock{b.db()}, w.join("web") })
		started := make(chan time.Time, 3)
		addNote(t, r, func(context.Context, *jobs.Job[note]) error { started <- time.Now(); return nil }, nil)
		defer b.run(r)()
		time.Sleep(1500 * time.Millisecond)

		wakeups.Store(0)
		due := time.Now().Add(62 * time.Second)
		b.put(r, "", &jobs.EnqueueOptions{RunAt: due})
		b.putInTx(r, note{}, &jobs.EnqueueOptions{RunAt: due}, 0)
		time.Sleep(time.Second)
		require.Zero(t, wakeups.Load())

		b.put(r, "", &jobs.EnqueueOptions{RunAt: due.Add(-10 * time.Second), Queue: "unserved"})
		time.Sleep(time.Second)
		require.Positive(t, wakeups.Load())
		require.WithinDuration(t, due, <-started, 100*time.Millisecond)
	})
}

func TestEachWaiterLearnsAtOnceOfAResultOfItsRunner(t *testing.T) {
	t.Parallel()
	simulatedOnAny(t, func(t *testing.T, b *testbed) {
		r := b.runner(nil)
		var ended time.Time
		addNote(t, r, func(_ context.Context, job *jobs.Job[note]) error {
			time.Sleep(7 * time.Second)
			ended = time.Now()
			return job.SetOutput(1)
		}, nil)
		defer b.run(r)()
		id := b.put(r, "", nil)

		// A waiter that gives up must not take the signal of the others with it.
		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		outputs := make(chan string, 3)
		for _, ctx := range []context.Context{t.Context(), impatient, t.Context()} {
			go func() {
				info, _ := r.Wait(ctx, id)
				outputs <- info.Output
			}()
		}

		require.Equal(t, []string{"", "1", "1"}, []string{<-outputs, <-outputs, <-outputs})
		require.WithinDuration(t, ended, time.Now(), 5*time.Millisecond)
	})
}

func TestResultsWithOutputsNeedNoTransactionOnPostgres(t *testing.T) {
	b := server(t)
	b.exec(`CREATE TABLE writers (statement text)`)
	b.exec(`CREATE FUNCTION note_writer() RETURNS trigger LANGUAGE plpgsql AS
		'BEGIN INSERT INTO writers VALUES (current_query()); RETURN NEW; END'`)
	b.exec(`CREATE TRIGGER note_writer BEFORE UPDATE ON nines_jobs FOR EACH ROW WHEN (NEW.state=3) EXECUTE FUNCTION note_writer()`)

	r := b.newResultBurst(40, func(_ context.Context, job *jobs.Job[note]) error {
		if job.Args.N%2 == 0 {
			return jobs.Discard(nil)
		}
		return job.SetOutput(job.Args.N)
	})
	r.start(b)
	require.NoError(t, r.Store().Events().WantFailures(t.Context()))
	close(r.release)
	r.awaitRecorded(t)

	require.EqualValues(t, 40, b.number(`SELECT count(*) FROM writers WHERE statement LIKE 'WITH ended%'`))
	require.EqualValues(t, 20, b.number(`SELECT count(*) FROM nines_job_events WHERE topic=3`), "events for OnFailure")
}

func TestCountAgreesWithList(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		r := b.runner(nil)
		b.putMany(r, 210, "", nil)
		keyed := b.put(r, "", &jobs.EnqueueOptions{Queue: "other", UniqueKey: "k", Tenant: "acme"})
		require.NoError(t, r.Cancel(t.Context(), b.put(r, "", &jobs.EnqueueOptions{Queue: "other"})))

		for want, filters := range map[int][]jobs.Filter{
			0:   {{IDs: []int64{}}, {Kind: "none"}, {States: []string{jobs.StateRunning}}},
			1:   {{UniqueKey: "k", States: []string{jobs.StatePending}}, {Tenant: "acme"}, {States: []string{jobs.StateCancelled}}},
			2:   {{Queue: "other"}, {Limit: 2}, {MinID: keyed}},
			210: {{Before: keyed}, {Queue: "default", Limit: 500}},
			212: {{}, {Kind: "note"}},
		} {
			for _, f := range filters {
				listed := 0
				for _, err := range r.List(t.Context(), f) {
					require.NoError(t, err)
					listed++
				}
				n, err := r.Count(t.Context(), f)
				require.NoError(t, err)
				require.Equal(t, []int{want, want}, []int{listed, n}, "%+v", f)
			}
		}

		_, err := r.Count(t.Context(), jobs.Filter{States: []string{"done"}})
		require.ErrorContains(t, err, "Filter.States")
	})
}
