package dirstore

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nines-go/nines/filestore"
)

// stampLag is how far the kernel's time stamps of files can be behind the clock.
const stampLag = 20 * time.Millisecond

// recordIndex finds the records for one listing. A file of another program has none, and proving
// that means reading a folder of records. The index reads each such folder once. It is not safe for
// concurrent use, except for close.
type recordIndex struct {
	vol    *volume
	dir    *os.File            // metaDir, or nil
	shards map[string]shardSet // by the name of the folder, if it has been read or does not exist
	buf    []byte
}

// shardSet records which keys had records in one folder of records, a shard, at a certain time.
type shardSet struct {
	at     time.Time
	hashes []uint32 // sorted results of recordHash
}

// recordHash returns the digits of a record's name that follow those of its folder.
func recordHash(name string) uint32 {
	h, _ := strconv.ParseUint(name[min(2, len(name)):min(10, len(name))], 16, 32)
	return uint32(h)
}

// mayHave reports whether the shard may have had a record for the key of the named record. Several
// keys can have the same hash.
func (s shardSet) mayHave(name string) bool {
	_, found := slices.BinarySearch(s.hashes, recordHash(name))
	return found
}

// openRecords returns an index. After a failure the index knows less, and callers use volume.stat.
func (v *volume) openRecords() *recordIndex {
	x := &recordIndex{vol: v, shards: map[string]shardSet{}}
	empty := shardSet{at: time.Now()}
	var names []string
	dir, err := v.root.OpenFile(metaDir, os.O_RDONLY|nonblock, 0)
	if err == nil {
		x.dir = dir
		names, err = dir.Readdirnames(0)
	}

	// A shard that does not exist has no records, so it need not be read.
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		const digits = "0123456789abcdef"
		for i := range 256 {
			x.shards[string([]byte{digits[i/16], digits[i%16]})] = empty
		}
		for _, name := range names {
			delete(x.shards, name)
		}
	}
	return x
}

func (x *recordIndex) close() {
	if x != nil && x.dir != nil {
		_ = x.dir.Close()
	}
}

// describe returns the object of a regular file that has its own record, or whose key has none. It
// returns false in every other case. It takes one stat call, and three calls to read a record.
func (x *recordIndex) describe(f *folder, name string) (_ filestore.Object, ok bool) {
	key := f.dir + name
	fi, err := f.root.Lstat(name)
	if err != nil || !fi.Mode().IsRegular() {
		return filestore.Object{}, false
	}

	record := metaPath(key, fi)
	if m, ok := x.vol.attrs.get(record); ok {
		return m.object(key, fi), true
	}

	inside := record[len(metaDir)+1:]
	shard, base, _ := strings.Cut(inside, "/")
	set, known := x.shards[shard]
	// A record is written before its file gets its name, so an older file would have had one.
	if known && !set.mayHave(base) && x.vol.local && changedBefore(fi, set.at.Add(-stampLag)) {
		return meta{}.object(key, fi), true
	}

	b, err := x.read(inside)
	if err == nil {
		m := parseRecord(key, b)
		return m.object(key, fi), m.lastSum() != nil
	}

	if !errors.Is(err, fs.ErrNotExist) {
		return filestore.Object{}, false
	}

	if !known {
		if set, err = x.readShard(shard); err != nil {
			return filestore.Object{}, false
		}
		// The file may have been deleted just now, together with its record.
		if now, err := f.root.Lstat(name); err != nil || version(now) != version(fi) {
			return filestore.Object{}, false
		}
	}

	return meta{}.object(key, fi), !set.mayHave(base)
}

// read returns the content of a file below metaDir. It is valid until the next call.
func (x *recordIndex) read(name string) ([]byte, error) {
	if x.buf == nil {
		x.buf = make([]byte, maxMeta)
	}

	n, err := readBeneath(x.dir, name, x.buf)
	if errors.Is(err, errors.ErrUnsupported) {
		return x.vol.readSmall(metaDir + "/" + name)
	}
	return x.buf[:n], err
}

// readShard lists a shard and remembers the result for the rest of the listing.
func (x *recordIndex) readShard(shard string) (shardSet, error) {
	set := shardSet{at: time.Now()}
	names, err := namesBeneath(x.dir, shard)
	if errors.Is(err, errors.ErrUnsupported) {
		names, err = x.vol.readNames(metaDir+"/"+shard, 0)
	}
	if err != nil {
		return set, err
	}

	for _, name := range names {
		set.hashes = append(set.hashes, recordHash(name))
	}
	slices.Sort(set.hashes)
	x.shards[shard] = set
	return set, nil
}
