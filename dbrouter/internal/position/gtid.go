package position

import (
	"fmt"
	"hash/fnv"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

var (
	uuidPattern = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)
	tagPattern  = regexp.MustCompile(`^[a-z_][a-z0-9_]{0,31}$`)
)

// ParseMySQL parses a MySQL GTID set such as "uuid:1-5:9:tag:1-3,uuid:1". A tag applies to the
// intervals that follow it. Any malformed part is an error, because a partial set could pass for
// one that a replica has reached.
func ParseMySQL(set string) (Position, error) {
	p := Position{}
	for _, entry := range entries(strings.ToLower(set)) {
		uuid, rest, _ := strings.Cut(entry, ":")
		if !uuidPattern.MatchString(uuid) {
			return nil, fmt.Errorf("malformed UUID in GTID set %.80q", entry)
		}

		next := interval{stream: hash(uuid)}
		parts := strings.Split(rest, ":")
		for i, part := range parts {
			if i < len(parts)-1 && tagPattern.MatchString(part) {
				next = interval{stream: hash(uuid + ":" + part), tagged: true}
				continue
			}

			from, to, isRange := strings.Cut(part, "-")
			if !isRange {
				to = from
			}
			first, err1 := strconv.ParseUint(from, 10, 63)
			last, err2 := strconv.ParseUint(to, 10, 63)
			if err1 != nil || err2 != nil || first == 0 || last < first {
				return nil, fmt.Errorf("malformed interval in GTID set %.80q", entry)
			}

			next.first = first
			next.last = last
			p = append(p, next)
		}
	}
	return normalize(p), nil
}

// GTIDList is a list of MariaDB GTIDs.
type GTIDList []gtid

type gtid struct{ domain, server, sequence uint64 }

// ParseMariaDB parses a comma-separated list of domain-server-sequence triples.
func ParseMariaDB(list string) (GTIDList, error) {
	var l GTIDList
	for _, entry := range entries(list) {
		d, rest, _ := strings.Cut(entry, "-")
		s, n, _ := strings.Cut(rest, "-")
		domain, err1 := strconv.ParseUint(d, 10, 32)
		server, err2 := strconv.ParseUint(s, 10, 32)
		sequence, err3 := strconv.ParseUint(n, 10, 64)
		if err1 != nil || err2 != nil || err3 != nil {
			return nil, fmt.Errorf("malformed GTID %.80q", entry)
		}

		if sequence > 0 {
			l = append(l, gtid{domain, server, sequence})
		}
	}
	return l, nil
}

// Position returns the highest sequence number of each domain.
func (l GTIDList) Position() Position {
	p := Position{}
	for _, g := range l {
		p = append(p, interval{stream: g.domain, first: 1, last: g.sequence})
	}
	return normalize(p)
}

// Includes reports whether the GTIDs that a replica applied last are part of the history l, which
// has the last GTID of each domain and server. It ignores domains that l does not have.
func (l GTIDList) Includes(applied GTIDList) bool {
	for _, g := range applied {
		inDomain := func(h gtid) bool { return h.domain == g.domain }
		includes := func(h gtid) bool {
			return inDomain(h) && h.server == g.server && h.sequence >= g.sequence
		}
		if slices.ContainsFunc(l, inDomain) && !slices.ContainsFunc(l, includes) {
			return false
		}
	}
	return true
}

// ParseBinlog returns a position in the binary log of the MySQL server with the given UUID. The
// file has a name such as "binlog.000012".
func ParseBinlog(uuid, file, offset string) (Position, error) {
	const offsetBits = 38 // a large transaction can grow a file far beyond max_binlog_size
	number, err1 := strconv.ParseUint(file[strings.LastIndexByte(file, '.')+1:], 10, 64-offsetBits)
	bytes, err2 := strconv.ParseUint(offset, 10, offsetBits)
	if err1 != nil || err2 != nil || number == 0 {
		return nil, fmt.Errorf("malformed binary log position %.80q", file+":"+offset)
	}
	return Position{{stream: hash("binlog " + uuid), first: 1, last: number<<offsetBits | bytes}}, nil
}

// entries splits a list at its commas. Servers may add a line break after each.
func entries(list string) []string {
	return strings.Fields(strings.ReplaceAll(list, ",", " "))
}

// hash returns the stream for a name. Session tokens contain the result, so it must not change.
func hash(name string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(name))
	return h.Sum64()
}
