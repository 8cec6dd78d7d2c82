-- One row per batch of encrypted bytes on its way from one process to another. Rows are deleted
-- within seconds. createat is in seconds since 1970 by the clock of the database.
-- Nodes resend what is lost, so the table need not survive a crash. Vacuum does not shrink it,
-- because the planner would then cache sequential scans.
CREATE UNLOGGED TABLE IF NOT EXISTS nines_links (
    channel bigint NOT NULL,
    seq bigint NOT NULL,
    createat bigint NOT NULL,
    data bytea NOT NULL,
    PRIMARY KEY (channel, seq)
) WITH (vacuum_truncate = false);
