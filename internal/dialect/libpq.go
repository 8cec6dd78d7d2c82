package dialect

import (
	"reflect"
	"slices"
)

// IsLibPQ reports whether v is the driver or a connection of lib/pq, or of a fork that has kept its
// names. It does not look below a wrapper.
func IsLibPQ(v any) bool {
	return v != nil && slices.Contains([]string{"pq.Driver", "*pq.Driver", "*pq.conn"}, reflect.TypeOf(v).String())
}
