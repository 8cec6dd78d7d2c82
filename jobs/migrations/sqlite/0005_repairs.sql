-- A repair of waiting jobs, and the release of each node.
-- Release 0.1.0 could leave a job waiting for jobs (held=4) without a row in nines_job_waits, or for
-- its turn (held=5) without an order key. Such a job waits again for the dependencies that exist or
-- are known to have failed. If it has none, it goes back to the linker (held=3), which releases it.
UPDATE nines_jobs SET held=4 WHERE state+0<1 AND held=5 AND state*1=-1 AND order_key IS NULL;
INSERT OR IGNORE INTO nines_job_edges (job_id, after_id)
  SELECT j.id, d.id FROM nines_jobs j
  CROSS JOIN json_each('[' || j.after_ids || ']') a CROSS JOIN nines_jobs d
  WHERE j.state+0<1 AND j.held=4 AND j.state*1=-1 AND d.id=a.value AND d.id<j.id
    AND NOT EXISTS (SELECT 1 FROM nines_job_waits w WHERE w.job_id=j.id);
INSERT OR IGNORE INTO nines_job_waits (job_id, after_id)
  SELECT j.id, e.after_id FROM nines_jobs j CROSS JOIN nines_job_edges e
  WHERE j.state+0<1 AND j.held=4 AND j.state*1=-1 AND e.job_id=j.id
    AND NOT EXISTS (SELECT 1 FROM nines_job_waits w WHERE w.job_id=j.id)
    AND (e.last_outcome NOT IN ('succeeded','warning') OR EXISTS (SELECT 1 FROM nines_jobs d WHERE d.id=e.after_id));
UPDATE nines_jobs SET held=3, after_ids=NULL WHERE state+0<1 AND held=4 AND state*1=-1
  AND NOT EXISTS (SELECT 1 FROM nines_job_waits w WHERE w.job_id=nines_jobs.id);
-- Nodes up to 0.1.7 leave this column NULL.
ALTER TABLE nines_job_nodes ADD COLUMN release_number integer NULL;
