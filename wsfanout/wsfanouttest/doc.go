// Package wsfanouttest runs hubs, clients and clusters for the tests of programs that use wsfanout.
//
//	s := wsfanouttest.Start(t, wsfanout.Config{})
//	ann := wsfanouttest.Listen(t, s, "ann", "news")
//	if _, err := s.Hub.Publish(ctx, "news", []byte("hello"), nil); err != nil {
//		t.Fatal(err)
//	}
//	got := ann.Wait(t, 1)
//
// Hubs whose transports come from one [Network] form a cluster in memory, in which nodes can be
// killed, paused and cut off. The network queues without bound, so it is not for production.
// [RunTransport] is the conformance suite for implementations of wsfanout.Transport.
package wsfanouttest
