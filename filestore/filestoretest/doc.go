// Package filestoretest provides the conformance suite that every filestore driver passes.
//
//	func TestConformance(t *testing.T) {
//		filestoretest.Run(t, func(t *testing.T) *filestore.Store { return memstore.Open() })
//	}
//
// [NewFaults] wraps a store so that an application's tests can make its calls fail or hang.
package filestoretest
