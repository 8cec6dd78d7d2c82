package dirstore

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"sync"
	"time"

	"github.com/nines-go/nines/filestore"
)

// maxMeta is the most bytes that are read of a record.
const maxMeta = 64 << 10

// meta is a record: the attributes of one content of one key. It is stored as JSON at metaPath
// before the content gets its name. Older releases share these files and ignore unknown fields.
type meta struct {
	Key                string            `json:"key"`
	SHA256             []byte            `json:"sha256"`
	ContentType        string            `json:"content_type,omitempty"`
	Metadata           map[string]string `json:"metadata,omitempty"`
	CacheControl       string            `json:"cache_control,omitempty"`
	ContentEncoding    string            `json:"content_encoding,omitempty"`
	ContentDisposition string            `json:"content_disposition,omitempty"`
	ContentLanguage    string            `json:"content_language,omitempty"`
	Expires            string            `json:"expires,omitempty"`
	Modified           int64             `json:"modified,omitempty"` // Unix time in nanoseconds

	// Source is the path that the content had when the record was written.
	Source string `json:"source,omitempty"`
	// HashState lets the next Append continue the checksum.
	HashState []byte `json:"hash_state,omitempty"`
	// Recorded is the checksum from before another program changed the file. SHA256 is nil then.
	Recorded []byte `json:"recorded_sha256,omitempty"`
}

// version identifies a file and its content. A rename keeps it, and a copy or a write changes it.
func version(fi fs.FileInfo) string {
	return fmt.Sprintf("%x-%x-%x", fi.ModTime().UnixNano(), fi.Size(), inode(fi))
}

// metaPrefix returns the beginning of the paths of all records of key.
func metaPrefix(key string) string {
	h := sha256.Sum256([]byte(key))
	sum := hex.EncodeToString(h[:16])
	return metaDir + "/" + sum[:2] + "/" + sum + "."
}

// metaPath returns the path of the record of the file fi of key. It contains the version, so a
// record can never be taken for that of other content.
func metaPath(key string, fi fs.FileInfo) string { return metaPrefix(key) + version(fi) }

// writeRecord writes the record of a file that does not have its final name yet.
func (v *volume) writeRecord(m meta, fi fs.FileInfo) error {
	m.Modified = cmp.Or(m.Modified, fi.ModTime().UnixNano())
	b, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return v.writeSmall(metaPath(m.Key, fi), b)
}

// removeRecords removes the records and the spare of a file that was deleted or replaced.
func (v *volume) removeRecords(key string, fi fs.FileInfo) {
	if fi.Size() >= minSpare && v.local {
		_ = v.root.Remove(sparePath(key, fi))
	}

	name := metaPath(key, fi)
	record, err := v.root.Lstat(name)
	_ = v.root.Remove(name)
	v.attrs.remove(name)

	// After a restore from a backup, the record has the name of another version, and search may
	// have linked it to this one.
	if err != nil || linkCount(record) > 1 {
		v.removeObsoleteRecords(key)
	}
}

// loadRecord returns the record at name, or fs.ErrNotExist.
func (v *volume) loadRecord(key, name string) (meta, error) {
	if m, ok := v.attrs.get(name); ok {
		return m, nil
	}

	b, err := v.readSmall(name)
	if err != nil {
		return meta{}, err
	}
	m := parseRecord(key, b)
	v.attrs.put(name, m)
	return m, nil
}

// parseRecord decodes a record. A damaged one has no attributes.
func parseRecord(key string, b []byte) (m meta) {
	key = string([]rune(key)) // JSON replaces invalid UTF-8 in the same way.
	if json.Unmarshal(b, &m) != nil || m.Key != key || len(m.lastSum()) != sha256.Size {
		return meta{}
	}
	return m
}

// lastSum returns the checksum of the content that the store wrote, or nil.
func (m meta) lastSum() []byte {
	if m.SHA256 != nil {
		return m.SHA256
	}
	return m.Recorded
}

// tryLoadRecord reads a record if that is possible without waiting for the storage.
func (v *volume) tryLoadRecord(key, name string) (meta, error) {
	f, fi, err := v.tryOpen(name)
	if errors.Is(err, fs.ErrNotExist) && v.knownToHaveNoRecords(key) {
		return meta{}, nil
	}
	if err != nil {
		return meta{}, err
	}
	defer f.Close()

	b := make([]byte, min(fi.Size(), maxMeta))
	conn, err := f.SyscallConn()
	if err != nil {
		return meta{}, errWouldBlock
	}
	if n, err := tryRead(conn, b, 0, v.memory); err != nil || n < len(b) {
		return meta{}, errWouldBlock
	}
	return parseRecord(key, b), nil
}

// knownToHaveNoRecords reports whether the folder for the records of key is known not to exist.
func (v *volume) knownToHaveNoRecords(key string) bool {
	f, _, err := v.tryOpen(path.Dir(metaPrefix(key)))
	if err == nil {
		f.Close()
	}
	return errors.Is(err, fs.ErrNotExist)
}

// object combines a record with the description of its file.
func (m meta) object(key string, fi fs.FileInfo) filestore.Object {
	o := filestore.Object{
		Key:                key,
		Size:               fi.Size(),
		Version:            version(fi),
		Modified:           fi.ModTime(),
		SHA256:             bytes.Clone(m.SHA256),
		ContentType:        m.ContentType,
		Metadata:           maps.Clone(m.Metadata),
		CacheControl:       m.CacheControl,
		ContentEncoding:    m.ContentEncoding,
		Expires:            m.Expires,
		ContentDisposition: m.ContentDisposition,
		ContentLanguage:    m.ContentLanguage,
		RecordedSHA256:     bytes.Clone(m.Recorded),
	}

	if m.Modified != 0 {
		o.Modified = time.Unix(0, m.Modified)
	}
	return o
}

const (
	maxCached = 2048 // records in an attrCache

	// missingTTL is how long a file is assumed to have no record. A restore in progress may still
	// bring one.
	missingTTL = 2 * time.Second
)

// attrCache holds records by their paths. A path belongs to one content, so they never go stale.
type attrCache struct {
	mu sync.Mutex
	m  map[string]cachedMeta
}

type cachedMeta struct {
	meta
	at time.Time
}

func (c *attrCache) get(name string) (meta, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.m[name]
	return e.meta, ok && (e.SHA256 != nil || time.Since(e.at) < missingTTL)
}

func (c *attrCache) put(name string, m meta) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.m == nil {
		c.m = map[string]cachedMeta{}
	}

	for old := range c.m { // Evict an arbitrary entry.
		if len(c.m) < maxCached {
			break
		}
		delete(c.m, old)
	}
	c.m[name] = cachedMeta{m, time.Now()}
}

func (c *attrCache) remove(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.m, name)
}
