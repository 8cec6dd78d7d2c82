#!/bin/sh
# restore.sh FOLDER: what backup.sh put there goes back into $DB and /srv/chat, or $FILES. Stop all servers first. The configuration stays in FOLDER.
set -eu
files=${FILES:-/srv/chat}
# Leave the database alone if the files cannot follow.
[ -d "$files" ] || { echo "restore.sh: $files is not a directory: create or mount it" >&2; exit 1; }
tar -tf "$1/files.tar" >/dev/null
pg_restore --clean --if-exists --no-owner --single-transaction --dbname="$DB" "$1/chat.dump"
tar -C "$files" -xpf "$1/files.tar"
