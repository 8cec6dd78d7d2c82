#!/bin/sh
# backup.sh DIR: database ($DB), files (/srv/chat, or $FILES) and configuration into a new folder of DIR, whose name it prints. Servers go on.
set -eu
umask 077
to=$1/$(date -u +%Y%m%dT%H%M%SZ)-$$
mkdir -p "$1" && mkdir "$to"
cp /etc/chat/* "$to"
pg_dump --format=custom --file="$to/chat.dump" "$DB"
# After the database: every file that it knows is there. GNU tar ends with 1 when files came or went meanwhile; none is changed in place.
tar -C "${FILES:-/srv/chat}" -cf "$to/files.tar" . || [ $? = 1 ]
echo "$to"
