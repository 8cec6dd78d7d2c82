package cluster

import (
	"fmt"
)

const (
	maxTags     = 16
	maxTagBytes = 256
)

// TagPaused is a tag that a Node sets on itself after its process was paused, until a peer
// acknowledges it. Meanwhile the node is neither ready nor a candidate for leadership.
const TagPaused = "nines.paused"

func checkTag(key, value string) error {
	switch {
	case key == "" || len(key) > maxTagBytes:
		return fmt.Errorf("cluster: tag key %q has %d bytes; use 1 to %d", key, len(key), maxTagBytes)
	case len(value) > maxTagBytes:
		return fmt.Errorf("cluster: value of tag %q has %d bytes; use at most %d", key, len(value), maxTagBytes)
	case key == TagPaused:
		return fmt.Errorf("cluster: tag %q is set by the Node alone", key)
	}
	return nil
}
