package cache

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestWhichServersEmptyTheCache(t *testing.T) {
	stay := strings.Repeat("a", 2*serverMemory)
	for name, c := range map[string]struct {
		responses string
		flushes   []int
	}{
		"failover":         {"bb" + stay, []int{0, 2}},
		"late failback":    {"b" + stay + "b", []int{0, 1, len(stay) + 1}},
		"quick failback":   {"ab" + stay, []int{0, 1, 1 + serverMemory}},
		"balancing pooler": {strings.Repeat("abc", serverMemory), []int{0, 1, 2}},
	} {
		servers := recentServers{ages: map[string]int{}}
		var flushes []int
		for i, server := range c.responses {
			if servers.changed(string(server)) {
				flushes = append(flushes, i)
			}
		}
		assert.Equal(t, c.flushes, flushes, name)
	}
}
