package cluster

import (
	"fmt"
)

const (
	maxTags     = 16
	maxTagBytes = 256
)

// TagPaused is the tag that a Node sets on itself while it was paused for longer than it takes to be suspected, until a peer has acknowledged
// it again. It is no candidate and serves nothing then.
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
