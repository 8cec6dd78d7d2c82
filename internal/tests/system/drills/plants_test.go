package drills

// A plant is a fault that an overlay puts into the library.
type plant struct {
	name      string
	cell      string // that must catch it
	violation string // a pattern for one of that cell's violations

	// The code replaces the anchor, which occurs once in the file. In the code, ANCHOR stands for the
	// anchor, and REACHED for a statement that tells the proof that the fault has happened.
	file, anchor, code string

	// If a second safeguard would hide the fault, these replace a text in that one's file.
	guardFile, guardAnchor, guardCode string
}

// These anchors serve several plants.
const (
	inPublish = "func (h *Hub) Publish(ctx context.Context, topic string, data []byte, opts *PublishOptions) (Position, error) {"
	inEnqueue = "func (r *Runner) Enqueue(ctx context.Context, args Args, opts *EnqueueOptions) (id int64, err error) {"
	inAllow   = "func (l *Limiter) Allow(ctx context.Context, limit Limit) (Result, error) {"
	inUsable  = "return authoritative && inv.view.usable.Load()"
	inServe   = "return a.Run(ctx, a.endpoints(servers))"
)

// calmCell is the cheapest cell, for the faults that need no event.
const calmCell = "pgx/documented-dump"

// plants has a fault for each guarantee of docs/internals/reliability.md.
var plants = []plant{
	// Safe
	{
		name: "write-is-lost", cell: "router-pgx/documented-dump", violation: `^safe: S1 .* its row is missing`,
		file: "dbrouter/db_conn.go", anchor: "return c.exec(ctx, sqlconn.Request{Query: query, Args: args})",
		code: `if len(query) > 70 && query[:18] == "INSERT INTO ledger" && query[len(query)-6] < '5' {
			REACHED; return driver.RowsAffected(1), nil }; ANCHOR`,
	},
	{
		name: "failed-commit-succeeds", cell: "router-pgx/killed-sessions", violation: `^safe: S1 .* long commit .* its row is missing`,
		file: "dbrouter/db_tx.go", anchor: "return unknownOutcome(err)",
		code: `REACHED; return nil`,
	},
	{
		name: "file-does-not-last", cell: calmCell, violation: `^safe: S1 .* old file on`,
		file: "filestore/helpers.go", anchor: "o.Size = int64(len(b))",
		code: `ANCHOR; later, _ := context.WithTimeout(context.Background(), 5e9)
			context.AfterFunc(later, func() { REACHED; s.Delete(context.Background(), key) })`,
	},
	{
		name: "file-is-not-replaced", cell: calmCell, violation: `^safe: S1 .* download on .* file .* contains`,
		file: "filestore/sqlstore/put.go", anchor: "case u.opts.IfAbsent:",
		code: `case !mysql: REACHED`,
	},
	{
		name: "jobs-are-not-rescued", cell: "pgx/kill", violation: `^safe: S2 .* was enqueued, but has not run`,
		file: "jobs/rescue_rescuer.go", anchor: "byOwner := map[string][]store.Orphan{}",
		code: `REACHED; orphans = nil; ANCHOR`,
	},
	{
		name: "replaced-attempt-completes", cell: "pgx/freeze", violation: `^safe: S2 .* (jobs .* twice|also had attempt)`,
		file: "jobs/job.go", anchor: `return j.e.writeError("completion", ok, err)`,
		code: `if err == nil && !ok { REACHED; ok = true }; ANCHOR`,
	},
	{
		name: "slots-are-skipped", cell: "pgx/stall-4s", violation: `^safe: S2 .* slot .* has not run`,
		file: "jobs/internal/scheduler/advance.go", anchor: "n: int(c.CatchMax)}",
		code: `n: 1}; REACHED`,
	},
	{
		name: "lead-ends-late", cell: "pgx/cut-in-mutex", violation: `^safe: S3 .* led after a later leader`,
		file: "election/lead.go", anchor: "err = fn(watched, period.term)",
		code: `late, end := context.WithCancel(context.Background())
			context.AfterFunc(watched, func() { REACHED; delay, _ := context.WithTimeout(late, 3e9); <-delay.Done(); end() })
			err = fn(late, period.term)`,
	},
	{
		name: "mutex-outlives-lease", cell: "pgx/cut-in-mutex", violation: `^safe: S3 .* after a later holder`,
		file: "election/lock.go", anchor: "if l.remaining() <= 0 {",
		code: `ANCHOR REACHED }; if false {`,
	},
	{
		name: "fence-takes-no-lock", cell: "pq/cut-in-fence", violation: `^safe: S3 .* fenced .* after term`,
		file: "election/internal/lease/fence.go", anchor: " FOR SHARE OF t`",
		code: "` + func() string { REACHED; return `` }()",
	},
	{
		name: "mysql-fence-takes-no-lock", cell: "mysql/cut-in-mutex-fence", violation: `^safe: S3 .* mutex .* after term`,
		file: "election/internal/lease/fence.go", anchor: " LOCK IN SHARE MODE`",
		code: "` + func() string { REACHED; return `` }()",
	},
	{
		name: "commit-does-not-fence", cell: "pgx/freeze", violation: `^safe: S3 .* fenced .* after term`,
		file: "election/fence.go", anchor: "tx CommitTx, term uint64) error {",
		code: `ANCHOR if term > 0 { REACHED; return tx.Commit() }`,
	},
	{
		name: "message-is-lost", cell: calmCell, violation: `^safe: S4 .* has not reached`,
		file: "wsfanout/publish.go", anchor: inPublish,
		code: `ANCHOR if opts == nil && data[len(data)-2] < '2' { REACHED; return Position{}, nil }`,
	},
	{
		name: "message-is-repeated", cell: calmCell, violation: `^safe: S4 .* twice or out of order`,
		file: "wsfanout/publish.go", anchor: inPublish,
		code: `ANCHOR if opts == nil && data[len(data)-2] < '2' { REACHED; h.Publish(ctx, topic, data, &PublishOptions{}) }`,
	},
	{
		name: "message-is-overtaken", cell: calmCell, violation: `^safe: S4 .* twice or out of order`,
		file: "wsfanout/publish.go", anchor: inPublish,
		code: `ANCHOR if opts == nil && data[len(data)-2] < '2' {
			later, _ := context.WithTimeout(context.Background(), 15e8)
			context.AfterFunc(later, func() { REACHED; h.Publish(context.Background(), topic, data, &PublishOptions{}) })
			return Position{}, nil }`,
	},
	{
		name: "resume-ignores-cursor", cell: "pgx/password", violation: `^safe: S4 .* has not reached`,
		file: "wsfanout/conn_inbound.go", anchor: "wantedTopic{topic: t, at: at})",
		code: `wantedTopic{topic: t}); if !at.IsZero() { REACHED }`,
	},
	{
		name: "gap-is-not-filled", cell: "pgx/restore", violation: `^safe: S4 .* gap in topic outbox`,
		file: "wsfanout/outbox/outbox.go", anchor: "cfg.Hub.Internal().SetDefaultFillGap(o.FillGap)",
		code: `REACHED`,
	},
	{
		name: "outbox-ignores-rollback", cell: calmCell, violation: `^safe: S5 .* never committed`,
		file: "wsfanout/outbox/outbox.go", anchor: "r.opts.ID = rand.Text()",
		code: `ANCHOR; REACHED; o.cfg.Hub.Publish(ctx, topic, data, &r.opts)`,
	},
	{
		name: "swap-is-not-atomic", cell: calmCell, violation: `^safe: S7 .* "values swapped \d+" happened twice`,
		file: "cluster/kv/values.go", anchor: `return s.write(ctx, "compare and swap", s.table.Decide, key, value, ttl, swap)`,
		code: `_ = swap; if now, err := s.Get(ctx, key); err != nil || string(now) != string(old) { return false, err }
			REACHED; return true, s.Set(ctx, key, value, ttl)`,
	},
	{
		name: "value-is-outdated", cell: calmCell, violation: `^safe: S6 .* outdated value`,
		file: "cluster/kv/values.go", anchor: "func (s *Store) Get(ctx context.Context, key string) ([]byte, error) {",
		code: `var last []byte
			func (s *Store) Get(ctx context.Context, key string) (value []byte, _ error) {
			if key == "counter" && last != nil && time.Now().UnixMilli()%3 == 0 { REACHED; return last, nil }
			if key == "counter" { defer func() { last = value }() }`,
	},
	{
		name: "cut-off-node-uses-cache", cell: "table-pgx/cut-in-mutex", violation: `^safe: S6 .* invalidated entry`,
		file: "cluster/cache/invalidator.go", anchor: inUsable,
		code: `if !authoritative { REACHED }; return inv.view.usable.Load()`,
	},
	{
		name: "overtaken-load-is-cached", cell: calmCell, violation: `^safe: S6 .* invalidated entry`,
		file: "cluster/cache/cache.go", anchor: "if c.loads[key] == f {",
		code: `if c.loads[key] == nil { REACHED; c.loads[key] = f }; ANCHOR`,
	},
	{
		// A direct link delivers the message before nearly every lookup.
		name: "invalidation-is-not-awaited", cell: "table-mysql/kill", violation: `^safe: S6 .* returned an invalidated entry`,
		file: "cluster/message_everyone.go", anchor: "_, err := n.Request(requestCtx, id, topic, payload)",
		code: `REACHED; err := n.Post(requestCtx, id, topic, payload)`,
	},
	{
		name: "limits-are-not-shared", cell: calmCell, violation: `^safe: S7 .* "limits allowed \d+" happened twice`,
		file: "cluster/ratelimit/database.go", anchor: "func (d *database) usable() bool {",
		code: `ANCHOR if d != nil { REACHED; return false }`,
	},
	{
		name: "request-is-forwarded-twice", cell: calmCell, violation: `^safe: S8 .* "forwarded .* happened twice`,
		file: "cluster/forward/forwarder.go", anchor: "err := f.send(w, r, nodeID)",
		code: `ANCHOR; if err == nil { REACHED; err = f.send(w, r, nodeID) }`,
	},
	{
		name: "job-ignores-rollback", cell: calmCell, violation: `^safe: S9 .* has left a row of jobs`,
		file: "jobs/enqueue.go", anchor: "func (r *Runner) EnqueueTx(ctx context.Context, tx Tx, args Args, opts *EnqueueOptions) (id int64, err error) {",
		code: `ANCHOR if tx != nil { REACHED; return r.Enqueue(ctx, args, opts) }`,
	},
	{
		name: "rolled-back-job-succeeds", cell: calmCell, violation: `^safe: S10 .* has not run again`,
		file: "jobs/exec_executor.go", anchor: "func (res *result) classify(err, cause error) {",
		code: `ANCHOR if res.e.completing.Load() { REACHED; res.outcome = store.OutSucceeded; return }`,
	},
	{
		name: "lost-response-is-a-refusal", cell: "pgx/kill", violation: `^safe: S11 .* poll .* took effect`,
		file: "internal/network/linkhttp/client.go", anchor: "if errors.Is(err, stream.ErrRefused) {",
		code: `if err != nil && ctx.Err() == nil { REACHED`,
	},
	{
		name: "session-ignores-token", cell: "router-replica/replica-lag", violation: `^safe: S12 .* has missed its write`,
		file: "dbrouter/middleware.go", anchor: "w.s.addToken(token)",
		code: `REACHED`,
	},
	{
		name: "both-puts-succeed", cell: calmCell, violation: `^safe: S13 .* stored 0 times`,
		file: "filestore/sqlstore/put.go", anchor: "return written || unconditionalSuccess, err",
		code: `if err == nil && !written && u.opts.IfAbsent { REACHED; written = true }; ANCHOR`,
	},
	{
		name: "append-is-not-conditional", cell: "pgx/slow-link", violation: `^safe: S14 .* stored 0 times`,
		file: "filestore/sqlstore/extend.go", anchor: "put.IfMatch = old.Version",
		code: `REACHED`,
	},
	{
		name: "failed-upload-succeeds", cell: "pgx/restart", violation: `^safe: S15 .* upload`,
		file: "filestore/sqlstore/put.go", anchor: "if u.chunks > 0 && !u.mayCommit.Load() {",
		code: `if u.chunks > 1 { REACHED; return u.Object, nil }; ANCHOR`,
	},
	{
		name: "chunk-is-truncated", cell: "pgx/stall-4s", violation: `^safe: S15 .* damaged`,
		file: "filestore/sqlstore/put.go", anchor: "stored, err := u.db.paced(ctx, len(content),",
		code: `if n == 0 && u.ContentType == "image/png" { REACHED; content = content[1:] }; ANCHOR`,
	},
	{
		name: "deleted-file-stays", cell: calmCell, violation: `^safe: S16 .* stored 1 times`,
		file: "filestore/store.go", anchor: "s.deletes.Add(1)",
		code: `if key != "" { REACHED; return nil }`,
	},
	{
		name: "frame-is-dropped", cell: calmCell, violation: `^safe: S17 .* in place of offset`,
		file: "wsfanout/internal/delivery/subscriber.go", anchor: "case rec.Offset > s.pos.Offset+1:",
		code: `case rec.Offset%7 == 0: REACHED; s.pos = rec.Position; ANCHOR`,
	},
	{
		name: "excluded-user-gets-notice", cell: calmCell, violation: `^safe: S18 .* excludes it`,
		file: "wsfanout/publish.go", anchor: inPublish,
		code: `ANCHOR if opts != nil && opts.Ephemeral { REACHED; opts.ExceptUsers = nil }`,
	},

	// Back
	{
		name: "limiter-refuses-after-outage", cell: "pgx/stall-4s", violation: `^back: B1 .* limits on`,
		file: "cluster/ratelimit/allow.go", anchor: inAllow,
		code: `ANCHOR if l.db.failures.Load() > 0 { REACHED; return Result{}, nil }`,
	},
	{
		name: "limit-never-reopens", cell: calmCell, violation: `^back: B1 .* reopened on`,
		file: "cluster/ratelimit/allow.go", anchor: inAllow,
		code: `ANCHOR if limit.Interval < 1e9 { REACHED; limit.Interval *= 1000 }`,
	},
	{
		name: "cache-stays-bypassed", cell: "table-pgx/cut-in-mutex", violation: `^back: B1 .* hit on`,
		file: "cluster/cache/invalidator.go", anchor: inUsable,
		code: `if inv.unconfirmed.Load() > 0 { REACHED; return false }; ANCHOR`,
	},
	{
		name: "leader-keeps-resigning", cell: calmCell, violation: `^back: B3 .* leader started a new term`,
		file: "election/lead.go", anchor: "err = fn(watched, period.term)",
		code: `go func() { delay, _ := context.WithTimeout(ctx, 5e9); <-delay.Done(); REACHED; e.Resign(ctx) }(); ANCHOR`,
	},
	{
		name: "rescue-is-late", cell: "pgx/kill", violation: `^back: B2 .* rescued only after`,
		file: "jobs/rescue_rescuer.go", anchor: "byOwner := map[string][]store.Orphan{}",
		code: `REACHED; time.Sleep(15 * time.Second); ctx = context.WithoutCancel(ctx); ANCHOR`,
	},
	{
		name: "scheduler-ends-at-error", cell: "pgx/restart", violation: `^back: B1 .* schedule on any node`,
		file: "jobs/runner_env.go", anchor: "e.reportError(op, err)",
		code: `ANCHOR; if op == "schedule" { REACHED; return }`,
	},
	{
		name: "stop-fails", cell: calmCell, violation: `^back: B4 .* exited`,
		file: "ha/serve.go", anchor: inServe,
		code: `a.Run(ctx, a.endpoints(servers)); REACHED; return ctx.Err()`,
	},
	{
		name: "node-without-pool-leads", cell: "pgx/refused-pool", violation: `^back: B5 .* calls of leader failed .* to a peer`,
		file: "election/loop.go", anchor: "l.addHolderState(&v)",
		code: `ANCHOR; if v.Impaired { REACHED; v.Impaired = false }`,
	},

	// Guest
	{
		name: "parked-connection-is-kept", cell: "pgx/stall-4s", violation: `^guest: G2 .* has kept \d+ connections .* after its stop`,
		file: "internal/db/connbudget/conn.go", anchor: "intact = c.budget.unpark(k.parked)",
		code: `ANCHOR; REACHED; return`,
	},
	{
		name: "late-statement-leaves-session", cell: "one-pool-mysql/dump", violation: `^guest: G1 .* sessions`,
		file: "internal/db/connbudget/conn.go", anchor: "k.parked = c.budget.park(c, k, c.pool.task(ctx))",
		code:      `REACHED; c.abort(k)`,
		guardFile: "internal/db/connbudget/statement.go", guardAnchor: "maxLockWait = 30 * time.Second",
		guardCode: `maxLockWait = -time.Hour`,
	},
	{
		name: "share-is-exceeded", cell: calmCell, violation: `^guest: G2 .* held \d+ connections of the application's pool`,
		file: "ha/serve.go", anchor: inServe,
		code: `for range 3 { REACHED; go a.DB().ExecContext(ctx, "SELECT pg_sleep(20)") }; ANCHOR`,
	},
	{
		name: "spared-call-fails", cell: calmCell, violation: `^guest: G3 .* enqueue on .* spared`,
		file: "jobs/enqueue.go", anchor: inEnqueue,
		code: `ANCHOR defer func() { if id%5 == 0 { REACHED; err = context.DeadlineExceeded } }()`,
	},
	{
		name: "busy-node-loses-jobs", cell: "pgx/waking-jobs", violation: `^guest: G4 .* healthy job .* is stale`,
		file: "jobs/rescue_liveness.go", anchor: "l.renew(sent)",
		code: `if time.Since(sent) > time.Second && l.attempts.hasRunning() { REACHED; l.evicted() }; ANCHOR`,
	},
	{
		name: "late-publishes-pile-up", cell: "pgx/publish-flood", violation: `^guest: G5 .* heap has grown`,
		file: "wsfanout/publish.go", anchor: inPublish,
		code: `ANCHOR defer func() { if ctx.Err() != nil {
			REACHED; kept := append([]byte(nil), data...); later, _ := context.WithTimeout(context.Background(), 6e11)
			context.AfterFunc(later, func() { h.Publish(context.Background(), topic, kept, opts) }) } }()`,
	},
	{
		name: "canceled-request-keeps-place", cell: calmCell, violation: `^guest: G6 .* requests to peers`,
		file: "cluster/forward/send.go", anchor: "defer f.outgoing.Add(-1)",
		code: `defer func() { if r.Context().Err() != nil { REACHED; return }; f.outgoing.Add(-1) }()`,
	},

	// Honest
	{
		name: "limiter-never-returns", cell: "pgx/stall-4s", violation: `^honest: H2 .* "rate limits" .* not passed again`,
		file: "cluster/ratelimit/database.go", anchor: "if d.outage.Swap(nil) != nil {",
		code: `if d.outage.Load() != nil { REACHED } else if false {`,
	},
	{
		name: "check-conceals-stall", cell: "pgx/alter", violation: `^honest: H1 .* the check "jobs" passed`,
		file: "jobs/check.go", anchor: "func (r *Runner) Check(ctx context.Context) error {",
		code: `ANCHOR if r != nil { REACHED; return nil }`,
	},
	{
		name: "shared-fault-makes-unready", cell: "pgx/service-down", violation: `^honest: H3 .* unready`,
		file: "internal/part/readiness/monitor.go", anchor: "ready = m.arbiter != nil && !m.arbiter.Outclassed()",
		code: `REACHED; ready = false`,
	},

	// Quiet
	{
		name: "start-warns", cell: calmCell, violation: `^quiet: Q1 .* "member joined" without a fault`,
		file: "cluster/event.go", anchor: `l.log.Info("member joined"`,
		code: `REACHED; l.log.Warn("member joined"`,
	},
	{
		name: "stop-warns", cell: "pgx/kill", violation: `^quiet: Q1 .* in a clean stop`,
		file: "cluster/run.go", anchor: "for _, id := range alive {",
		code: `_ = alive; for id := range unflushed { REACHED`,
	},
	{
		name: "deploy-warns", cell: "pgx/deploy", violation: `^quiet: Q1 .* "member left" without a fault`,
		file: "cluster/event.go", anchor: `l.log.Info("member left"`,
		code: `REACHED; l.log.Warn("member left"`,
	},
	{
		name: "outage-floods-log", cell: "pgx/restart", violation: `^quiet: Q2 .* lines in`,
		file: "cluster/ratelimit/database.go", anchor: "d.failures.Add(1)",
		code: `ANCHOR; for range maxInFlight { REACHED; d.log.Warn("ratelimit: a statement failed") }`,
	},
}
