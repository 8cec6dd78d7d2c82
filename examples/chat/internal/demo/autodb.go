package demo

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// databaseFaults are sequences of keyboard commands. The last command of each repairs the fault.
var databaseFaults = [][]string{
	{"k db2", "r db2"},          // a replica fails
	{"z db3", "z db3"},          // a search replica falls behind
	{"k db1", "m db2", "r db1"}, // the master dies
}

// breakDatabase runs one sequence of databaseFaults. After each command that leaves a master, it
// waits until a new post is acknowledged.
func (s *script) breakDatabase(ctx context.Context, keys []string) error {
	begun := time.Now()
	for i, key := range keys {
		if _, err := s.c.key(ctx, key); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
		if strings.HasPrefix(key, "k ") && s.c.db.primaryGone() {
			continue // No write can succeed until a replica is promoted.
		}

		select {
		case at := <-s.load.firstAck(s.load.topics(), time.Now()):
			if i > 0 && strings.HasPrefix(key, "m ") {
				fmt.Printf("the master died and another one took over: writes went on after %s\n", at.Sub(begun).Round(time.Millisecond))
			}
		case <-time.After(requestTimeout):
			return fmt.Errorf("nothing that was published after %q was acknowledged within %s", key, requestTimeout)
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	if err := s.c.waitSettled(ctx, startTimeout); err != nil {
		return fmt.Errorf("after %q: %w", strings.Join(keys, ", "), err)
	}
	s.noteLeader(ctx)
	return nil
}
