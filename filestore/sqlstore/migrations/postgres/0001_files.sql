-- A file of up to 512 KiB is in content. attributes is a URL query string. Times are in
-- microseconds since 1970 by the database's clock.
CREATE TABLE IF NOT EXISTS nines_files (
    name bytea NOT NULL PRIMARY KEY,
    version bytea NOT NULL,
    size bigint NOT NULL,
    sha256 bytea NOT NULL,
    modified_us bigint NOT NULL,
    attributes bytea NOT NULL,
    content bytea
);
-- Each version of a larger file has a row here. expires_us is NULL once it has been published, and
-- until a sweep finds it replaced or deleted.
CREATE TABLE IF NOT EXISTS nines_file_versions (
    version bytea NOT NULL PRIMARY KEY,
    name bytea NOT NULL,
    expires_us bigint
);
-- Chunk n holds the 512 KiB that start at n times that size.
CREATE TABLE IF NOT EXISTS nines_file_chunks (
    version bytea NOT NULL,
    n bigint NOT NULL,
    content bytea NOT NULL,
    PRIMARY KEY (version, n)
);
