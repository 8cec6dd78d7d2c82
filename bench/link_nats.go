package main

import (
	"errors"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
)

// NATS: the server embedded in a process of its own, publisher and subscriber beside it, core
// messages, no bound on what the subscriber may have pending.

// runNATS starts a server in this process, on a free loopback port.
func runNATS(opts *server.Options) (*server.Server, error) {
	opts.Host, opts.Port, opts.NoLog, opts.NoSigs = "127.0.0.1", server.RANDOM_PORT, true, true
	s, err := server.NewServer(opts)
	if err != nil {
		return nil, err
	}
	s.Start()
	if !s.ReadyForConnections(10 * time.Second) {
		return nil, errors.New("the server does not start")
	}
	return s, nil
}

func init() {
	addRole("link.server.nats", func(job linkJob, emit func(any)) error {
		s, err := runNATS(&server.Options{})
		if err != nil {
			return err
		}
		emit(s.ClientURL())
		rest()
		return nil
	})
	addRole("link.receiver.nats", func(job linkJob, emit func(any)) error {
		nc, err := nats.Connect(job.Addr)
		if err != nil {
			return err
		}
		m := newLinkMeter(job)
		sub, err := nc.Subscribe(linkTopic, func(msg *nats.Msg) { m.take(msg.Data) })
		if err != nil {
			return err
		}
		if err := sub.SetPendingLimits(-1, -1); err != nil {
			return err
		}
		if err := nc.Flush(); err != nil {
			return err
		}
		emit(job.Addr)
		emit(m.result())
		rest()
		return nil
	})
	addRole("link.sender.nats", func(job linkJob, emit func(any)) error {
		nc, err := nats.Connect(job.Addr)
		if err != nil {
			return err
		}
		if err := linkSend(job, func(b []byte) error { return nc.Publish(linkTopic, b) }); err != nil {
			return err
		}
		if err := nc.Flush(); err != nil {
			return err
		}
		rest()
		return nil
	})
}
