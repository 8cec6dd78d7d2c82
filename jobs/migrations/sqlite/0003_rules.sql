-- Metadata, crash counts, order keys, dependencies, queue rules, progress and unique periods.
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
ALTER TABLE nines_job_locks ADD COLUMN paused smallint NOT NULL DEFAULT 0;
ALTER TABLE nines_job_locks ADD COLUMN rate_max int NOT NULL DEFAULT 0;
ALTER TABLE nines_job_locks ADD COLUMN rate_us bigint NOT NULL DEFAULT 0;
ALTER TABLE nines_job_locks ADD COLUMN rate_log varchar(4000) NOT NULL DEFAULT '';
ALTER TABLE nines_jobs ADD COLUMN metadata text NOT NULL DEFAULT '';
ALTER TABLE nines_jobs ADD COLUMN worker_max int NOT NULL DEFAULT 0;
ALTER TABLE nines_jobs ADD COLUMN crashes int NOT NULL DEFAULT 0;
ALTER TABLE nines_jobs ADD COLUMN order_key text NULL;
ALTER TABLE nines_jobs ADD COLUMN order_turn smallint NULL;
ALTER TABLE nines_jobs ADD COLUMN after_ids text NULL;
CREATE INDEX nines_jobs_kind ON nines_jobs (queue, kind, priority, run_us, id) WHERE state+0=1;
CREATE INDEX nines_jobs_held ON nines_jobs (held, run_us) WHERE state+0<1;
CREATE INDEX nines_jobs_order ON nines_jobs (order_turn, order_key, id) WHERE order_turn IS NOT NULL;
CREATE INDEX nines_jobs_outcome ON nines_jobs (outcome, id) WHERE outcome NOT IN ('pending','running','succeeded');
-- These triggers hold nodes of the first release to the new rules. Such a node claims nothing from
-- a paused or rate-limited queue, and a job that it retries waits for its key and dependencies.
-- Only its claims assign the column cancel.
CREATE TRIGGER nines_jobs_guard_claim BEFORE UPDATE OF cancel ON nines_jobs
  WHEN OLD.state=1 AND NEW.state=2
    AND EXISTS (SELECT 1 FROM nines_job_locks WHERE name='queue ' || NEW.queue AND paused+rate_max>0)
  BEGIN SELECT RAISE(IGNORE); END;
CREATE TRIGGER nines_jobs_guard_retry AFTER UPDATE OF cancel ON nines_jobs
  WHEN OLD.state=3 AND NEW.state IN (0,1) AND COALESCE(NEW.order_key, NEW.after_ids) IS NOT NULL
  BEGIN UPDATE nines_jobs SET state=-1, held=3, order_turn=CASE WHEN order_key IS NOT NULL THEN 2 END
    WHERE id=NEW.id; END;
