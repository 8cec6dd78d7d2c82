// Package sqlstore keeps files in the SQL database, so that a small cluster needs no other storage.
//
//	store, err := sqlstore.Open(ctx, sqlstore.Config{DB: db})
//	...
//	defer store.Close()
//	_, err = store.Put(ctx, "avatars/42.png", r.Body, nil)
//
// It works on PostgreSQL, MySQL, MariaDB and SQLite, and suits a few gigabytes: every byte also
// passes through the database's log, replicas and backups. [filestore.Copy] moves the files to
// another store.
//
// A file of up to 512 KiB is one row. A larger one is written in chunks of that size under a random
// version, and becomes visible when its row names that version. A transfer holds one chunk in
// memory, and no connection or transaction between two chunks.
//
// The chunks of a replaced or deleted file, and those of a writer that crashed, remain for an hour
// after their last use. Every open store deletes such chunks in the background. A reader therefore
// keeps its version for as long as it makes progress. If it pauses for most of an hour and the
// version is gone, Read returns [filestore.ErrPrecondition]. A Put whose source pauses for that long
// fails and changes nothing.
//
// Content that no download needs goes sooner if there is much of it. When what one open store has
// replaced or deleted exceeds both 32 MiB and a quarter of the files' size, the store deletes the
// oldest within seconds. Downloads of files in chunks therefore record themselves in the database:
// those that begin within a second share two small writes, for which Get waits at most 250 ms, and
// a longer download adds two more.
//
// In a SQLite pool of several connections, only the longer download writes. A transaction there
// that reads before it writes needs _txlock=immediate, as it does beside any other writer. If a
// record is lost or is seconds late, another store may delete the version, and Read returns
// ErrPrecondition. Config.KeepUnused turns all of this off; set it on the writers if a reader's
// database user may not write.
//
// Nothing goes sooner for about an hour after a store of release 0.1.2 was open on the database,
// after a process ended without Close within two seconds of starting a download, or after the first
// use of tables that another tool created. Writers that saturate the database outrun the deletion.
//
// A Put that fails deletes its chunks. It waits up to 10 s for that unless its context has ended,
// and Close up to 1 s. If the database refuses, the store keeps trying while it is open. A Put that
// fails during its final commit may have stored the file, so its chunks are treated like those of
// a writer that crashed.
package sqlstore
