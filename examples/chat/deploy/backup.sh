#!/bin/sh
# backup.sh DIR: database ($DB), files (/srv/chat, or $FILES) and configuration into a new folder of DIR, whose name it prints. Servers go on.
set -eu
umask 077
to=$1/$(date -u +%Y%m%dT%H%M%SZ)-$$
mkdir -p "$1" && mkdir "$to"
cp /etc/chat/* "$to"
pg_dump --format=custom --file="$to/chat.dump" "$DB"
# After the database: every file that it knows is there. GNU tar ends with 1 when files came or went meanwhile; none is changed in place.
# The pax format keeps exact modification times, by which files are matched to their attributes.
files=${FILES:-/srv/chat}
tar -C "$files" --format=pax --sort=name --exclude='./.nines/tmp/*' -cf "$to/files.tar" . || [ $? = 1 ]
# The attributes sort first. Add them again for the files that were written during the backup.
if [ -d "$files/.nines/meta" ]; then
	tar -C "$files" --format=pax -rf "$to/files.tar" ./.nines/meta || [ $? = 1 ]
fi
echo "$to"
