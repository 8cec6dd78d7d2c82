package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
)

const maxKeys = 16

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

// SetKeys replaces Config.Keys of a Node that may be running: the first one seals from then on, all of them open. No message is lost by it,
// and no member, if a key is replaced in three steps, each done on every node before the next one begins:
//
//	SetKeys([][]byte{old, new}) // everybody can read new
//	SetKeys([][]byte{new, old}) // everybody writes new
//	SetKeys([][]byte{new})      // nobody takes old any more
//
// Links that were authenticated with a key that is gone are made anew, and what was on its way in them is sent again. It returns an error,
// and changes nothing, when there is no key, a key has not 32 bytes, one is there twice, there are more than 16, or the Node runs without keys.
// Config.Keys of the next start is the caller's to change.
func (n *Node) SetKeys(keys [][]byte) error {
	switch {
	case n.life.Closed():
		return ErrClosed
	case n.cfg.InsecureNoKeys:
		return errors.New("cluster: SetKeys: this Node runs with InsecureNoKeys; start it with Keys instead")
	case len(keys) == 0:
		return errors.New("cluster: SetKeys: Keys is empty; make a key with keygen and give the same one to all nodes")
	}
	if err := checkKeys(keys); err != nil {
		return err
	}
	if err := n.ring.SetKeys(keys); err != nil {
		return fmt.Errorf("cluster: SetKeys: %w", err)
	}
	n.log.Info("keys replaced", "count", len(keys))
	if n.isRunning() && !n.cfg.Single {
		n.mesh.Renew()
		n.kickReach()
	}
	return nil
}

// kickReach has those looked for that may be reached now.
func (n *Node) kickReach() {
	select {
	case n.again <- struct{}{}:
	default:
	}
}
