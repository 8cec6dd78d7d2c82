-- A file of up to 512 KiB is in content. attributes is a URL query string. Times are in
-- microseconds since 1970 by the database's clock.
CREATE TABLE IF NOT EXISTS nines_files (
    name varbinary(1280) NOT NULL PRIMARY KEY,
    version varbinary(32) NOT NULL,
    size bigint NOT NULL,
    sha256 varbinary(32) NOT NULL,
    modified_us bigint NOT NULL,
    attributes mediumblob NOT NULL,
    content mediumblob
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC;
-- Each version of a larger file has a row here. expires_us is NULL once it has been published, and
-- until a sweep finds it replaced or deleted.
CREATE TABLE IF NOT EXISTS nines_file_versions (
    version varbinary(32) NOT NULL PRIMARY KEY,
    name varbinary(1280) NOT NULL,
    expires_us bigint
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC;
-- Chunk n holds the 512 KiB that start at n times that size.
CREATE TABLE IF NOT EXISTS nines_file_chunks (
    version varbinary(32) NOT NULL,
    n bigint NOT NULL,
    content mediumblob NOT NULL,
    PRIMARY KEY (version, n)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC;
