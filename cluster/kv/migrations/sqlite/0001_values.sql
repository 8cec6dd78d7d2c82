-- name is the namespace, a zero byte and the key. expires_us is in microseconds since 1970 by the
-- database's clock.
CREATE TABLE IF NOT EXISTS nines_kv (
    name blob NOT NULL PRIMARY KEY,
    value blob NOT NULL,
    expires_us integer NOT NULL
);
CREATE INDEX IF NOT EXISTS nines_kv_expires ON nines_kv (expires_us);
