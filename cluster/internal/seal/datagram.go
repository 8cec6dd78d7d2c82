package seal

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	datagramPlain  = 0xE0 // first byte; memberlist and TLS use neither value
	datagramSealed = 0xE1
	saltSize       = 16 // 8 bytes start time, 8 bytes random
	tagSize        = 16

	// Window is the size of the replay window: a datagram is rejected if its sequence is this far
	// behind the sender's newest.
	Window = 1024

	maxSenders = 4096 // replay windows kept; beyond this, the least recently used is dropped
)

// Datagrams seals and opens the datagrams of one process. It is safe for concurrent use.
type Datagrams struct {
	sender  string
	cluster string
	salt    [saltSize]byte
	seq     atomic.Uint64
	seal    atomic.Pointer[sealer]

	plaintext Plaintext

	mu      sync.Mutex
	keys    [][]byte
	senders map[string]*senderState
}

type sealer struct{ aead cipher.AEAD } // aead is nil if there are no keys

type senderState struct {
	salt  [saltSize]byte
	aeads []cipher.AEAD // one for each key, derived on first use
	last  time.Time
	window
}

// NewDatagrams returns the Datagrams of the process with the ID sender, which has at most 255
// bytes.
func NewDatagrams(sender, cluster string, keys [][]byte) (*Datagrams, error) {
	if len(sender) == 0 || len(sender) > 255 {
		return nil, fmt.Errorf("seal: sender has %d bytes; use 1 to 255", len(sender))
	}
	if len(cluster) > 255 {
		return nil, fmt.Errorf("seal: cluster name has %d bytes; use at most 255", len(cluster))
	}

	d := &Datagrams{sender: sender, cluster: cluster, senders: make(map[string]*senderState)}
	binary.BigEndian.PutUint64(d.salt[:8], uint64(time.Now().UnixNano()))
	rand.Read(d.salt[8:])
	if err := d.SetKeys(keys); err != nil {
		return nil, err
	}
	return d, nil
}

// SetKeys replaces the keys. Datagrams in flight that were sealed with a removed key are lost.
func (d *Datagrams) SetKeys(keys [][]byte) error {
	if err := checkKeys(keys); err != nil {
		return err
	}

	s := &sealer{}
	if len(keys) > 0 {
		var err error
		if s.aead, err = datagramAEAD(keys[0], d.salt, d.cluster, d.sender); err != nil {
			return err
		}
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.keys = slices.Clone(keys)
	for _, st := range d.senders {
		st.aeads = make([]cipher.AEAD, len(keys))
	}
	d.seal.Store(s)
	return nil
}

// Overhead returns the number of bytes that Seal adds to a datagram.
func (d *Datagrams) Overhead() int {
	n := 1 + 1 + len(d.sender) + saltSize + 8
	if d.sendAEAD() == nil {
		return n + 1 + len(d.cluster)
	}
	return n + tagSize
}

// sendAEAD returns the cipher for outgoing datagrams, or nil if they are sent as plaintext.
func (d *Datagrams) sendAEAD() cipher.AEAD {
	if d.plaintext == SendPlaintext {
		return nil
	}
	return d.seal.Load().aead
}

// Seal seals plaintext, appends the datagram to dst and returns the result. dst must not overlap
// plaintext.
func (d *Datagrams) Seal(dst, plaintext []byte) []byte {
	aead := d.sendAEAD()
	kind := byte(datagramSealed)
	if aead == nil {
		kind = datagramPlain
	}

	seq := d.seq.Add(1)
	start := len(dst)
	dst = append(dst, kind, byte(len(d.sender)))
	dst = append(dst, d.sender...)
	dst = append(dst, d.salt[:]...)
	dst = binary.BigEndian.AppendUint64(dst, seq)

	if aead == nil {
		dst = append(dst, byte(len(d.cluster)))
		dst = append(dst, d.cluster...)
		return append(dst, plaintext...)
	}
	return aead.Seal(dst, nonce(seq), plaintext, dst[start:])
}

// Open appends the plaintext of a sealed datagram to dst, and returns the result and the sender's
// ID. dst must not overlap packet. It fails with ErrFormat, ErrKey, ErrCluster or ErrReplay. An
// encrypted datagram from another cluster fails with ErrKey, because the cluster name is part of
// the key derivation.
func (d *Datagrams) Open(dst, packet []byte) (plaintext []byte, sender string, err error) {
	if len(packet) < 2 || (packet[0] != datagramPlain && packet[0] != datagramSealed) {
		return nil, "", ErrFormat
	}
	n := 2 + int(packet[1])
	header := n + saltSize + 8
	if packet[1] == 0 || len(packet) < header {
		return nil, "", ErrFormat
	}
	sender = string(packet[2:n])
	salt := [saltSize]byte(packet[n:])
	seq := binary.BigEndian.Uint64(packet[n+saltSize:])
	body := packet[header:]

	if packet[0] == datagramPlain {
		if d.seal.Load().aead != nil && d.plaintext == RefusePlaintext {
			return nil, sender, ErrKey
		}
		if len(body) < 1 || len(body) < 1+int(body[0]) {
			return nil, sender, ErrFormat
		}
		if string(body[1:1+body[0]]) != d.cluster {
			return nil, sender, ErrCluster
		}
		plaintext = append(dst, body[1+body[0]:]...)
	} else if plaintext, err = d.decrypt(dst, sender, salt, seq, body, packet[:header]); err != nil {
		return nil, sender, err
	}

	if !d.acceptSequence(sender, salt, seq) {
		return nil, sender, ErrReplay
	}
	return plaintext, sender, nil
}

// decrypt tries each key on the body of a datagram. Derived keys are cached only for a sender whose
// earlier datagram was authentic.
func (d *Datagrams) decrypt(dst []byte, sender string, salt [saltSize]byte, seq uint64, body, header []byte) (_ []byte, err error) {
	d.mu.Lock()
	keys := d.keys
	var aeads []cipher.AEAD
	if st := d.senders[sender]; st != nil && st.salt == salt {
		for i, key := range keys { // cache the derived keys of a known sender
			if st.aeads[i] == nil && err == nil {
				st.aeads[i], err = datagramAEAD(key, salt, d.cluster, sender)
			}
		}
		aeads = st.aeads
	}
	d.mu.Unlock()
	if err != nil {
		return nil, err
	}

	for i, key := range keys {
		aead := cipher.AEAD(nil)
		if aeads != nil {
			aead = aeads[i]
		} else if aead, err = datagramAEAD(key, salt, d.cluster, sender); err != nil {
			return nil, err
		}
		if plaintext, err := aead.Open(dst, nonce(seq), body, header); err == nil {
			return plaintext, nil
		}
	}
	return nil, ErrKey
}

// acceptSequence records the sequence of an authentic datagram. It returns false for a replay.
func (d *Datagrams) acceptSequence(sender string, salt [saltSize]byte, seq uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	st := d.senders[sender]
	switch {
	case st == nil:
		if len(d.senders) >= maxSenders {
			d.dropOldestLocked()
		}
		st = &senderState{salt: salt, aeads: make([]cipher.AEAD, len(d.keys))}
		d.senders[sender] = st
	case st.salt == salt:
	case string(salt[:]) > string(st.salt[:]):
		// The sender has restarted, because salts begin with the start time.
		*st = senderState{salt: salt, aeads: make([]cipher.AEAD, len(d.keys))}
	default:
		return false
	}

	st.last = time.Now()
	return st.accept(seq)
}

func (d *Datagrams) dropOldestLocked() {
	oldest := ""
	at := time.Now()
	for id, st := range d.senders {
		if oldest == "" || st.last.Before(at) {
			oldest = id
			at = st.last
		}
	}
	delete(d.senders, oldest)
}

// datagramAEAD returns the cipher of one sender, whose key derives from a cluster key and the salt.
func datagramAEAD(key []byte, salt [saltSize]byte, cluster, sender string) (cipher.AEAD, error) {
	info := "nines datagram 1\x00" + string(byte(len(cluster))) + cluster + sender
	sub, err := hkdf.Key(sha256.New, key, salt[:], info, 32)
	if err != nil {
		return nil, fmt.Errorf("seal: %w", err)
	}

	block, err := aes.NewCipher(sub)
	if err != nil {
		return nil, fmt.Errorf("seal: %w", err)
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		return nil, fmt.Errorf("seal: datagrams need AES-GCM with counter nonces (%w); "+
			"use GODEBUG=fips140=on instead of fips140=only", err)
	}
	return aead, nil
}

func nonce(seq uint64) []byte {
	var n [12]byte
	binary.BigEndian.PutUint64(n[4:], seq)
	return n[:]
}

func checkKeys(keys [][]byte) error {
	for i, k := range keys {
		if len(k) != 32 {
			return fmt.Errorf("seal: key %d has %d bytes; a key has 32", i, len(k))
		}
	}
	return nil
}
