-- One row per batch of encrypted bytes on its way from one process to another. Rows are deleted
-- within seconds. createat is in seconds since 1970 by the clock of the database.
CREATE TABLE IF NOT EXISTS nines_links (
    channel bigint NOT NULL,
    seq bigint NOT NULL,
    createat bigint NOT NULL,
    data mediumblob NOT NULL,
    PRIMARY KEY (channel, seq)
);
