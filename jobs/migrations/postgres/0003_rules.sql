-- Metadata, crash counts, order keys, dependencies, queue rules, progress and unique periods.
-- No table is rewritten. The timeout keeps other sessions from queueing behind ALTER TABLE.
SET LOCAL lock_timeout = '2s';
CREATE TABLE nines_job_waits (
  job_id bigint NOT NULL,
  after_id bigint NOT NULL,
  PRIMARY KEY (job_id, after_id)
);
CREATE INDEX nines_job_waits_after ON nines_job_waits (after_id);
CREATE TABLE nines_job_progress (
  job_id bigint NOT NULL,
  job_attempt int NOT NULL,
  percent int NOT NULL,
  remark text NOT NULL,
  PRIMARY KEY (job_id, job_attempt)
);
CREATE TABLE nines_job_periods (
  name varchar(64) NOT NULL PRIMARY KEY,
  job_id bigint NOT NULL,
  expires_us bigint NOT NULL
);
CREATE INDEX nines_job_periods_expiry ON nines_job_periods (expires_us);
ALTER TABLE nines_job_locks
  ADD COLUMN paused smallint NOT NULL DEFAULT 0,
  ADD COLUMN rate_max int NOT NULL DEFAULT 0,
  ADD COLUMN rate_us bigint NOT NULL DEFAULT 0,
  ADD COLUMN rate_log varchar(4000) NOT NULL DEFAULT '';
ALTER TABLE nines_jobs
  ADD COLUMN metadata text NOT NULL DEFAULT '',
  ADD COLUMN worker_max int NOT NULL DEFAULT 0,
  ADD COLUMN crashes int NOT NULL DEFAULT 0,
  ADD COLUMN order_key text NULL,
  ADD COLUMN order_turn smallint NULL,
  ADD COLUMN after_ids text NULL;
-- These triggers hold nodes of the first release to the new rules. Such a node claims nothing from
-- a paused or rate-limited queue, and a job that it retries waits for its key and dependencies.
-- Only its claims assign the column cancel.
-- Each body is on one line for tools that split a file at line ends.
CREATE OR REPLACE FUNCTION nines_jobs_guard() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF OLD.state=3 THEN NEW.state=-1; NEW.held=3; NEW.order_turn=CASE WHEN NEW.order_key IS NOT NULL THEN 2 END; ELSIF EXISTS (SELECT 1 FROM nines_job_locks WHERE name='queue ' || NEW.queue AND paused+rate_max>0) THEN RETURN NULL; END IF; RETURN NEW; END $$;
CREATE TRIGGER nines_jobs_guard BEFORE UPDATE OF cancel ON nines_jobs FOR EACH ROW
  WHEN (OLD.state=1 AND NEW.state=2
    OR OLD.state=3 AND NEW.state IN (0,1) AND COALESCE(NEW.order_key, NEW.after_ids) IS NOT NULL)
  EXECUTE FUNCTION nines_jobs_guard();
-- Building an index here blocks the table. If it has more than 128 MiB, a Runner builds the indexes
-- concurrently instead; see docs/jobs.md.
DO $$ BEGIN IF pg_relation_size('nines_jobs') <= 134217728 THEN CREATE INDEX IF NOT EXISTS nines_jobs_kind ON nines_jobs (queue, kind, priority, run_us, id) WHERE state+0=1; END IF; END $$;
DO $$ BEGIN IF pg_relation_size('nines_jobs') <= 134217728 THEN CREATE INDEX IF NOT EXISTS nines_jobs_held ON nines_jobs (held, run_us) WHERE state+0<1; END IF; END $$;
DO $$ BEGIN IF pg_relation_size('nines_jobs') <= 134217728 THEN CREATE INDEX IF NOT EXISTS nines_jobs_order ON nines_jobs (order_turn, order_key, (id+0)) WHERE order_turn IS NOT NULL; END IF; END $$;
DO $$ BEGIN IF pg_relation_size('nines_jobs') <= 134217728 THEN CREATE INDEX IF NOT EXISTS nines_jobs_outcome ON nines_jobs (outcome, id) WHERE outcome NOT IN ('pending','running','succeeded'); END IF; END $$;
