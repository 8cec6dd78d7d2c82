package config

import (
	"context"
	"testing"
)

// Ask is the part of Save that waits for one member.
func (s *Store[T]) Ask(ctx context.Context, id string) error {
	_, err := s.requestMember(ctx, s.node.Load(), id, topicPrepare, update{})
	return err
}

// LimitFileSize lowers the size of the largest file during a test that is not parallel.
func LimitFileSize(t *testing.T, size int) {
	old := maxFileSize
	maxFileSize = size
	t.Cleanup(func() { maxFileSize = old })
}
