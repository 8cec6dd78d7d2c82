package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strconv"

	"github.com/nines-go/nines/examples/chat/internal/export"
	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/filestore"
)

// The metadata of an export file.
const (
	// metaLast is the number of the file's last message.
	metaLast = "last"
	// metaAnchor is the fingerprint of that message. While the database has it under that number,
	// all earlier messages in the database are exported. Files of earlier releases lack it.
	metaAnchor = "anchor"
)

// anchorKey names an empty object with the metadata of the newest export file. It is read only if no
// file is left, because an archiver has collected them.
const anchorKey = "anchor"

// exportKey distinguishes exports from files that other programs put beside them.
var exportKey = regexp.MustCompile(`^messages/(\d{19})(-\d{4})?\.(?:jsonl\.gz|csv)$`)

// archive is a listing of the export files, which are the only record of what has been exported.
//
// The file messages/N.jsonl.gz has the messages that followed number N. A restore or a failover can
// give those numbers to other messages, which go into the supplements messages/N-0001.jsonl.gz and
// so on. A supplement sorts before its file.
// A CSV file ends in .csv instead, and an archive may have files of both formats.
type archive struct {
	files       *filestore.Store
	format      export.Format      // of new files
	keys        map[int64][]string // by N; two if servers with different formats exported at once
	starts      []int64            // N of each file, in ascending order
	supplements map[int64][]string // their keys by N, in ascending order
	current     *segment           // the one that was read last
	collected   int64              // N of the next file, if there is none
}

// segment is the content of an export file and its supplements.
type segment struct {
	start       int64
	first, last export.Record   // of the file itself
	has         map[string]bool // by fingerprint
}

func openArchive(ctx context.Context, files *filestore.Store, format export.Format) (*archive, error) {
	a := &archive{files: files, format: format, keys: map[int64][]string{}, supplements: map[int64][]string{}}
	for o, err := range files.List(ctx, "messages/", "") {
		if omitted, ok := errors.AsType[*filestore.OmittedError](err); ok && omitted.OnlyInvalidKeys() {
			break // Those files are not exports.
		}
		if err != nil {
			return nil, err
		}

		match := exportKey.FindStringSubmatch(o.Key)
		if match == nil {
			continue
		}
		switch start, err := strconv.ParseInt(match[1], 10, 64); {
		case err != nil: // No message has so large a number.
		case match[2] == "":
			a.keys[start] = append(a.keys[start], o.Key)
			if len(a.keys[start]) == 1 {
				a.starts = append(a.starts, start)
			}
		default:
			a.supplements[start] = append(a.supplements[start], o.Key)
		}
	}
	return a, nil
}

// anchors returns the keys of the objects that may have an anchor, oldest first.
func (a *archive) anchors() (keys []string) {
	for _, start := range a.starts {
		keys = append(keys, a.keys[start][0])
	}
	if len(keys) == 0 {
		return []string{anchorKey}
	}
	return keys
}

// anchor returns the metadata of an object. The fingerprint is empty if it has none.
func (a *archive) anchor(ctx context.Context, key string) (seq int64, fingerprint string, err error) {
	o, err := a.files.Stat(ctx, key)
	if err != nil && (key != anchorKey || !errors.Is(err, fs.ErrNotExist)) {
		return 0, "", err
	}
	if seq, err = strconv.ParseInt(o.Metadata[metaLast], 10, 64); err != nil {
		return 0, "", nil
	}
	return seq, o.Metadata[metaAnchor], nil
}

// find returns the first segment that ends at or after a number. If all end before it, find returns
// the last one, and nil if there is none.
func (a *archive) find(ctx context.Context, seq int64) (*segment, error) {
	next, _ := slices.BinarySearch(a.starts, seq)
	for _, start := range a.starts[max(next-1, 0):] {
		if a.current == nil || a.current.start != start {
			s := &segment{start: start, has: map[string]bool{}}
			for _, key := range slices.Concat(a.supplements[start], a.keys[start]) {
				list, err := a.read(ctx, key)
				if err != nil {
					return nil, fmt.Errorf("export %q cannot be read (%w): put it back from a backup, or move it away", key, err)
				}
				s.add(list)
				if last := list[len(list)-1]; slices.Contains(a.keys[start], key) && last.Seq >= s.last.Seq {
					s.first = list[0]
					s.last = last
				}
			}
			a.current = s
		}

		if seq <= a.current.last.Seq {
			break
		}
	}
	return a.current, nil
}

func (s *segment) add(list []export.Record) {
	for _, r := range list {
		s.has[r.Fingerprint] = true
	}
}

// read returns the records of a file, at least one.
func (a *archive) read(ctx context.Context, key string) ([]export.Record, error) {
	file, _, err := a.files.Get(ctx, key, nil)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return export.Read(key, file)
}

// add stores messages that are missing from the segment that find has just returned, or that come
// after it. All earlier messages must be exported. The error is fs.ErrExist if the listing is
// stale.
func (a *archive) add(ctx context.Context, list []store.Message) error {
	records := make([]export.Record, len(list))
	for i, m := range list {
		records[i] = export.RecordOf(m)
	}
	last := records[len(list)-1]

	// Messages within the current segment go into its next supplement.
	s := a.current
	if s != nil && last.Seq <= s.last.Seq {
		prefix := fmt.Sprintf("messages/%019d-", s.start)
		n := 0
		if keys := a.supplements[s.start]; len(keys) > 0 {
			n, _ = strconv.Atoi(keys[len(keys)-1][len(prefix):][:4]) // exportKey has matched it
		}
		key := fmt.Sprintf("%s%04d%s", prefix, n+1, a.format.Extension)
		if err := a.write(ctx, key, list, nil); err != nil {
			return err
		}
		a.supplements[s.start] = append(a.supplements[s.start], key)
		s.add(records)
		return nil
	}

	// Later messages begin a new file.
	next := &segment{start: a.collected, first: records[0], last: last, has: map[string]bool{}}
	if s != nil {
		next.start = s.last.Seq
	}

	meta := map[string]string{metaLast: strconv.FormatInt(last.Seq, 10), metaAnchor: last.Fingerprint}
	key := fmt.Sprintf("messages/%019d%s", next.start, a.format.Extension)
	if err := a.write(ctx, key, list, meta); err != nil {
		return err
	}

	next.add(records)
	a.keys[next.start] = []string{key}
	a.starts = append(a.starts, next.start)
	a.current = next
	_, err := a.files.WriteFile(ctx, anchorKey, nil, &filestore.PutOptions{Metadata: meta})
	return err
}

// write stores a file in the archive's format.
func (a *archive) write(ctx context.Context, key string, list []store.Message, meta map[string]string) error {
	file, err := a.format.Encode(list)
	if err != nil {
		return err
	}
	_, err = a.files.WriteFile(ctx, key, file, &filestore.PutOptions{
		IfAbsent:    a.files.Capabilities().IfAbsent,
		ContentType: a.format.ContentType,
		Metadata:    meta,
	})
	return err
}
