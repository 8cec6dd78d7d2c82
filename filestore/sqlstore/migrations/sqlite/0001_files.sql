-- A file of up to 512 KiB is in content. attributes is a URL query string. Times are in
-- microseconds since 1970 by the database's clock.
CREATE TABLE IF NOT EXISTS nines_files (
    name blob NOT NULL PRIMARY KEY,
    version blob NOT NULL,
    size integer NOT NULL,
    sha256 blob NOT NULL,
    modified_us integer NOT NULL,
    attributes blob NOT NULL,
    content blob
);
-- Each version of a larger file has a row here. expires_us is NULL once it has been published, and
-- until a sweep finds it replaced or deleted.
CREATE TABLE IF NOT EXISTS nines_file_versions (
    version blob NOT NULL PRIMARY KEY,
    name blob NOT NULL,
    expires_us integer
);
-- Chunk n holds the 512 KiB that start at n times that size.
CREATE TABLE IF NOT EXISTS nines_file_chunks (
    version blob NOT NULL,
    n integer NOT NULL,
    content blob NOT NULL,
    PRIMARY KEY (version, n)
);
