-- name is the namespace, a zero byte and the key. expires_us is in microseconds since 1970 by the
-- database's clock.
CREATE TABLE IF NOT EXISTS nines_kv (
    name varbinary(1280) NOT NULL PRIMARY KEY,
    value mediumblob NOT NULL,
    expires_us bigint NOT NULL,
    INDEX nines_kv_expires (expires_us)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC;
