-- Metadata, crash counts, order keys, dependencies, queue rules, progress and unique periods.
-- The columns of nines_jobs are added instantly, and its indexes are built online.
CREATE TABLE IF NOT EXISTS nines_job_waits (
  job_id bigint NOT NULL,
  after_id bigint NOT NULL,
  PRIMARY KEY (job_id, after_id),
  INDEX nines_job_waits_after (after_id)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
CREATE TABLE IF NOT EXISTS nines_job_progress (
  job_id bigint NOT NULL,
  job_attempt int NOT NULL,
  percent int NOT NULL,
  remark text NOT NULL,
  PRIMARY KEY (job_id, job_attempt)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
CREATE TABLE IF NOT EXISTS nines_job_periods (
  name varchar(64) NOT NULL PRIMARY KEY,
  job_id bigint NOT NULL,
  expires_us bigint NOT NULL,
  INDEX nines_job_periods_expiry (expires_us)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
ALTER TABLE nines_job_locks
  ADD COLUMN paused smallint NOT NULL DEFAULT 0,
  ADD COLUMN rate_max int NOT NULL DEFAULT 0,
  ADD COLUMN rate_us bigint NOT NULL DEFAULT 0,
  ADD COLUMN rate_log varchar(4000) NOT NULL DEFAULT '';
ALTER TABLE nines_jobs
  ADD COLUMN metadata mediumtext NULL,
  ADD COLUMN worker_max int NOT NULL DEFAULT 0,
  ADD COLUMN crashes int NOT NULL DEFAULT 0,
  ADD COLUMN order_key varbinary(190) NULL,
  ADD COLUMN order_turn smallint NULL,
  ADD COLUMN after_ids mediumtext NULL;
ALTER TABLE nines_jobs
  ADD INDEX nines_jobs_kind (lane, kind, priority, run_us, id),
  ADD INDEX nines_jobs_held (held, waits_us),
  ADD INDEX nines_jobs_order (order_turn, order_key, id),
  ADD INDEX nines_jobs_key (live_limit, kind, held, priority, run_us, id),
  LOCK=NONE;
-- A node of the first release does not know queue rules, and a trigger would need the SUPER
-- privilege. Such a node has legacy=1 and claims only while it has a row in nines_job_nodes. The row
-- (1,1) below is absent while a queue has a rule, so rules and such workers exclude each other.
CREATE TABLE IF NOT EXISTS nines_job_legacy (
  legacy smallint NOT NULL,
  working smallint NOT NULL,
  PRIMARY KEY (legacy, working)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
INSERT IGNORE INTO nines_job_legacy (legacy, working) VALUES (1,0), (1,1);
ALTER TABLE nines_job_nodes
  ADD COLUMN legacy smallint NULL DEFAULT 1,
  ADD CONSTRAINT nines_upgrade_this_node_or_remove_queue_pauses_and_rate_limits
    FOREIGN KEY (legacy, working) REFERENCES nines_job_legacy (legacy, working);
