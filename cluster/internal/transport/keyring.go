package transport

import (
	"bytes"
	"sync"

	"github.com/nines-go/nines/cluster/internal/seal"
)

// Keyring holds the cluster keys, which may change while a Transport uses them.
type Keyring struct {
	mu      sync.Mutex
	keys    [][]byte
	streams *seal.Streams   // nil before New
	packets *seal.Datagrams // nil before SetID
}

// NewKeyring returns a Keyring with a copy of keys.
func NewKeyring(keys [][]byte) *Keyring { return &Keyring{keys: cloneKeys(keys)} }

func cloneKeys(keys [][]byte) [][]byte {
	c := make([][]byte, len(keys))
	for i, k := range keys {
		c[i] = bytes.Clone(k)
	}
	return c
}

// Keys returns the current keys. The caller must not modify them.
func (r *Keyring) Keys() [][]byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.keys
}

func (r *Keyring) openStreams(cluster string) (*seal.Streams, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s, err := seal.NewStreams(cluster, r.keys)
	r.streams = s
	return s, err
}

func (r *Keyring) openPackets(id, cluster string) (*seal.Datagrams, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	d, err := seal.NewDatagrams(id, cluster, r.keys)
	r.packets = d
	return d, err
}

// SetKeys replaces the keys for all datagrams and for new streams.
func (r *Keyring) SetKeys(keys [][]byte) error {
	keys = cloneKeys(keys)
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.streams != nil {
		if err := r.streams.SetKeys(keys); err != nil {
			return err
		}
	}
	if r.packets != nil {
		if err := r.packets.SetKeys(keys); err != nil {
			return err
		}
	}
	r.keys = keys
	return nil
}
