package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/nines-go/nines/wsfanout/natsbroker"
)

// The parties oursNATS and redis are equally durable. Each has one broker that is reached without
// TLS, keeps fanoutHistory messages of a topic in memory, writes none to disk, and acknowledges a
// message when it has stored it. Both resume a client after a node's death, and both lose their
// history with the broker.
//
// With "+replica", both speak TLS and keep their history when one server dies, but they are not
// equal: NATS has three servers and acknowledges when two have the message, whereas Redis has two
// and acknowledges before it replicates. That row therefore has no goal.

func init() { addRole("fanout.nats", natsServer) }

// natsJob is the argument of a NATS server. The server dials only Routes.
type natsJob struct {
	Dir    string   // for the metadata of JetStream; "" turns JetStream off
	Keys   string   // the file with the certificate of a cluster
	Routes []string // the loopback addresses of a cluster's servers
	Index  int      // of this server in Routes
}

func natsServer(job natsJob, emit func(any)) error {
	opts := &server.Options{ServerName: fmt.Sprint("s", job.Index), JetStream: job.Dir != "", StoreDir: job.Dir}
	if len(job.Routes) > 0 {
		cert, err := tls.LoadX509KeyPair(job.Keys, job.Keys)
		if err != nil {
			return err
		}
		route, err := net.ResolveTCPAddr("tcp", job.Routes[job.Index])
		if err != nil {
			return err
		}
		opts.TLSConfig = brokerTLS.Clone()
		opts.TLSConfig.Certificates = []tls.Certificate{cert}
		opts.Cluster = server.ClusterOpts{Name: "bench", Host: route.IP.String(), Port: route.Port, TLSConfig: opts.TLSConfig.Clone()}
		opts.Routes = server.RoutesFromStr("nats://" + strings.Join(job.Routes, ",nats://"))
	}
	s, err := runNATS(opts)
	if err != nil {
		return err
	}
	return serveRequests(emit, func(load fanoutLoad) (fanoutState, error) {
		return fanoutState{Addr: s.ClientURL(), Ready: len(job.Routes) == 0 || s.JetStreamIsCurrent()}, load.profile()
	})
}

// natsServers is the number of a party's NATS servers, each of which has a copy of the stream.
func (j fanoutJob) natsServers() int {
	if j.has("replica") {
		return 3
	}
	return 1
}

// startNATS runs a party's NATS servers and returns their URLs. Only ours uses JetStream.
func (r *fanoutRig) startNATS(job fanoutJob) (urls []string, err error) {
	if r.dir, err = os.MkdirTemp("", "bench-nats-"); err != nil {
		return nil, err
	}
	var arg natsJob
	if job.has("replica") {
		arg.Keys = filepath.Join(r.dir, "nats.pem")
		if err := writeCertificate(arg.Keys); err != nil {
			return nil, err
		}
		if arg.Routes, err = freeAddrs(job.natsServers()); err != nil {
			return nil, err
		}
	}
	for arg.Index = range job.natsServers() {
		if job.library() == "ours" {
			arg.Dir = filepath.Join(r.dir, fmt.Sprint(arg.Index))
		}
		c, err := start("fanout.nats", arg)
		if err != nil {
			return nil, err
		}
		r.brokers = append(r.brokers, c)
	}
	for _, c := range r.brokers {
		var s fanoutState
		if err := await("NATS", 20*time.Millisecond, func() (bool, error) {
			err := c.call(fanoutLoad{}, &s)
			return s.Ready, err
		}); err != nil {
			return nil, err
		}
		urls = append(urls, s.Addr)
	}
	return urls, nil
}

// openBroker connects a node of ours to its NATS server.
func openBroker(job fanoutJob) (b *natsbroker.Broker, err error) {
	var opts []nats.Option
	if job.has("replica") {
		opts = append(opts, nats.Secure(brokerTLS))
	}
	conn, err := nats.Connect(job.Broker, opts...)
	if err != nil {
		return nil, err
	}
	cfg := natsbroker.Config{Conn: conn, Memory: true, Replicas: job.natsServers(), MaxPerTopic: fanoutHistory}
	// A new cluster refuses a stream until its leader has contact with all servers.
	if late := await("the stream", 100*time.Millisecond, func() (bool, error) {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		b, err = natsbroker.Open(ctx, cfg)
		return err == nil, nil
	}); late != nil {
		return nil, fmt.Errorf("%w: %w", late, err)
	}
	return b, nil
}
