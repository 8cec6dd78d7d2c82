-- A row serves one transaction at a time; number is that of the last one that was committed.
CREATE TABLE IF NOT EXISTS nines_receipts (
	id varchar(64) CHARACTER SET ascii COLLATE ascii_bin PRIMARY KEY,
	number bigint NOT NULL,
	used_at datetime NOT NULL
) ENGINE=InnoDB;
