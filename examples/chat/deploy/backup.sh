#!/bin/sh
# backup.sh DIR: database ($DB), files (/srv/chat, or $FILES) and configuration into a new folder of DIR, whose name it prints. Servers go on.
# If only a part of the configuration cannot be saved, it saves the rest, prints the name and ends with status 1.
set -eu
umask 077
to=$1/$(date -u +%Y%m%dT%H%M%SZ)-$$
mkdir -p "$1"
mkdir "$to"
pg_dump --format=custom --file="$to/chat.dump" "$DB"
# After the database: every file that it knows is there. GNU tar ends with 1 when files came or went meanwhile; none is changed in place.
# The pax format keeps exact modification times, by which files are matched to their attributes.
files=${FILES:-/srv/chat}
tar -C "$files" --format=pax --sort=name --exclude='./.nines/tmp/*' -cf "$to/files.tar" . || [ $? = 1 ]
# The attributes sort first. Add them again for the files that were written during the backup.
if [ -d "$files/.nines/meta" ]; then
	tar -C "$files" --format=pax -rf "$to/files.tar" ./.nines/meta || [ $? = 1 ]
fi
# The configuration comes last, so that no problem with it costs the data. Links are saved as what they point to.
etc="/etc/chat"
problem="$etc is missing, empty or unreadable"
failed=
for path in "$etc"/* "$etc"/.[!.]* "$etc"/..?*; do
	[ -e "$path" ] || [ -L "$path" ] || continue # a pattern without a match
	problem=
	if [ -e "$to/${path##*/}" ]; then
		echo "backup.sh: $path has the name of one of the backup's own files: rename it" >&2
		failed=1
	else
		cp -RL "$path" "$to" || failed=1
	fi
done
echo "$to"
[ -z "$failed" ] || problem="a part of $etc is not"
[ -z "$problem" ] || { echo "backup.sh: the database and the files are saved, but $problem" >&2; exit 1; }
