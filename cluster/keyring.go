package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
)

const maxKeys = 16

// checkKeys returns the errors of a list of keys, joined.
func checkKeys(keys [][]byte) error {
	var errs []error
	for i, key := range keys {
		if len(key) != KeySize {
			errs = append(errs, fmt.Errorf("cluster: Keys[%d] has %d bytes; use %d, as ParseKey returns", i, len(key), KeySize))
		}
		if j := slices.IndexFunc(keys[:i], func(k []byte) bool { return bytes.Equal(k, key) }); j >= 0 {
			errs = append(errs, fmt.Errorf("cluster: Keys[%d] and Keys[%d] are the same; remove one", j, i))
		}
	}

	if len(keys) > maxKeys {
		errs = append(errs, fmt.Errorf("cluster: Keys has %d; use at most %d", len(keys), maxKeys))
	}
	return errors.Join(errs...)
}

// SetKeys replaces the keys of a Node, which may be running. The first key encrypts and all keys
// decrypt. To rotate a key without losing messages or members, complete each of these steps on
// every node before starting the next:
//
//	SetKeys([][]byte{old, new}) // every node accepts the new key
//	SetKeys([][]byte{new, old}) // every node uses it
//	SetKeys([][]byte{new})      // no node accepts the old key
//
// Links that were authenticated with a removed key reconnect and resend the messages in flight.
// SetKeys returns an error and changes nothing unless it gets 1 to 16 distinct keys of KeySize
// bytes, or if the Node runs without keys. The caller must also update Config.Keys for the next
// start.
func (n *Node) SetKeys(keys [][]byte) error {
	switch {
	case n.run.life.Closed():
		return ErrClosed
	case n.cfg.InsecureNoKeys:
		return errors.New("cluster: SetKeys: this Node runs with InsecureNoKeys; start it with Keys instead")
	case len(keys) == 0:
		return errors.New("cluster: SetKeys: Keys is empty; make a key with NewKey and give the same one to all nodes")
	}
	if err := checkKeys(keys); err != nil {
		return err
	}

	if err := n.keyring.SetKeys(keys); err != nil {
		return fmt.Errorf("cluster: SetKeys: %w", err)
	}

	n.log.Info("keys replaced", "count", len(keys))
	logWeakKeys(n.log, n.keyring)
	if n.run.isRunning() && !n.cfg.Single {
		n.mesh.CloseUntrusted()
		n.roster.dialNow.wake()
	}
	return nil
}
