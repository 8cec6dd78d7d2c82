-- A row serves one transaction at a time; number is that of the last one that was committed. used_at has no index: updates stay in their page.
CREATE TABLE IF NOT EXISTS nines_receipts (
	id text PRIMARY KEY,
	number bigint NOT NULL,
	used_at timestamptz NOT NULL
) WITH (fillfactor=50);
