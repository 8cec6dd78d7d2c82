-- A repair of waiting jobs, and the release of each node.
-- Release 0.1.0 could leave a job waiting for jobs (held=4) without a row in nines_job_waits, or for
-- its turn (held=5) without an order key. Such a job waits again for the dependencies that exist or
-- are known to have failed. If it has none, it goes back to the linker (held=3), which releases it.
-- A write locks every job that it reads, so a plain SELECT first finds the range of such jobs, which
-- is usually empty. The subqueries are scalar, so that they filter the waiting jobs before any join.
START TRANSACTION;
SELECT MIN(id), MAX(id) INTO @nines_first, @nines_last FROM nines_jobs j FORCE INDEX (nines_jobs_held)
  WHERE held IN (4,5) AND state=-1 AND (held=5 AND order_key IS NULL
    OR held=4 AND (SELECT 1 FROM nines_job_waits w WHERE w.job_id=j.id LIMIT 1) IS NULL);
UPDATE nines_jobs FORCE INDEX (nines_jobs_held) SET held=4
  WHERE held=5 AND waits_us IS NULL AND id>=@nines_first AND id<=@nines_last AND state=-1 AND order_key IS NULL;
INSERT IGNORE INTO nines_job_edges (job_id, after_id)
  SELECT j.id, d.id FROM nines_jobs j FORCE INDEX (nines_jobs_held)
  STRAIGHT_JOIN nines_jobs d ON d.id<j.id AND FIND_IN_SET(d.id, j.after_ids)
  WHERE j.held=4 AND j.waits_us IS NULL AND j.id>=@nines_first AND j.id<=@nines_last AND j.state=-1
    AND (SELECT 1 FROM nines_job_waits w WHERE w.job_id=j.id LIMIT 1) IS NULL;
INSERT IGNORE INTO nines_job_waits (job_id, after_id)
  SELECT j.id, e.after_id FROM nines_jobs j FORCE INDEX (nines_jobs_held)
  STRAIGHT_JOIN nines_job_edges e ON e.job_id=j.id
  WHERE j.held=4 AND j.waits_us IS NULL AND j.id>=@nines_first AND j.id<=@nines_last AND j.state=-1
    AND (SELECT 1 FROM nines_job_waits w WHERE w.job_id=j.id LIMIT 1) IS NULL
    AND (e.last_outcome NOT IN ('succeeded','warning') OR (SELECT 1 FROM nines_jobs d WHERE d.id=e.after_id) IS NOT NULL);
-- Without its lock, the subquery would overlook the links that another node has just written.
UPDATE nines_jobs FORCE INDEX (nines_jobs_held) SET held=3, after_ids=NULL
  WHERE held=4 AND waits_us IS NULL AND id>=@nines_first AND id<=@nines_last AND state=-1
    AND (SELECT 1 FROM nines_job_waits w WHERE w.job_id=nines_jobs.id LIMIT 1 LOCK IN SHARE MODE) IS NULL;
COMMIT;
-- Nodes up to 0.1.7 leave this column NULL.
ALTER TABLE nines_job_nodes ADD COLUMN release_number int NULL;
