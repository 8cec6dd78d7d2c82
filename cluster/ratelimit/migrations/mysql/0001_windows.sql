-- One row per key. name is a hash of the key and the interval. used counts the tokens of the current
-- window, and pending those of them that may be returned. result is the response to the last
-- request. expires_us ends the window, in microseconds since 1970 by the database's clock. A small
-- limit lists its latest calls in calls instead of counting them, and expires with the last one.
CREATE TABLE IF NOT EXISTS nines_rate_limits (
    name varbinary(16) NOT NULL PRIMARY KEY,
    used bigint NOT NULL,
    pending bigint NOT NULL,
    result bigint NOT NULL,
    calls varbinary(1700) NOT NULL DEFAULT '',
    expires_us bigint NOT NULL,
    INDEX nines_rate_limits_expires (expires_us)
) ENGINE=InnoDB;
