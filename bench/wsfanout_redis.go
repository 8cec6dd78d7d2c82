package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/nines-go/nines/wsfanout/redisbroker"
)

// openRedis connects a node of ours to Redis. Unlike centrifuge in these rows, it also remembers the
// ID of every message.
func openRedis(job fanoutJob) (*redisbroker.Broker, error) {
	client := goredis.NewClient(&goredis.Options{Addr: job.Broker})
	return redisbroker.Open(context.Background(), redisbroker.Config{Client: client, MaxPerTopic: fanoutHistory})
}

// fanoutRedis is a topic for each client on three nodes, with one publisher and with three.
func fanoutRedis(b *bench) (rows []row, _ error) {
	for _, r := range []struct{ name, load string }{{"deliveries", "full"}, {"everywhere", "everywhere"}} {
		job, loads := b.plan(3, r.load)
		got, err := b.fanout(job, []string{redis, redis + "+batch", oursRedis}, nil, loads)
		if err != nil {
			return rows, err
		}
		got = got.against(oursRedis, redis, redis+"+batch")
		rows = append(rows, got.faster("three.redis."+r.name, r.load+".rate", 1.2))
	}
	return rows, nil
}

// fanoutRedisNodes is fanoutNodes for redisbroker.
func fanoutRedisNodes(b *bench) (rows []row, _ error) {
	for _, nodes := range []int{3, 12, 48} {
		job, loads := b.plan(nodes, "deep")
		got, err := b.fanout(job, []string{redis, oursRedis}, nil, loads)
		if err != nil {
			return rows, err
		}
		got = got.against(oursRedis, redis)
		cpu := got.row(fmt.Sprint("nodes.redis.cpu.", nodes), "s/M", "deep.cpu")
		if nodes == 48 {
			cpu = cpu.atMost(1, cpu.Peers[redis], redis)
		}
		rows = append(rows, cpu, got.row(fmt.Sprint("nodes.redis.server.", nodes), "s/M", "deep.broker"))
	}
	return rows, nil
}

// fanoutRedisIdle is the traffic between Redis and one hub without clients, in both directions.
func fanoutRedisIdle(*bench) ([]row, error) {
	few, err := idleRedisTraffic(3)
	if err != nil {
		return nil, err
	}
	many, err := idleRedisTraffic(maxNodes)
	if err != nil {
		return nil, err
	}
	return []row{
		{Name: "fanout.nodes.redis.idle.3", Unit: "B/s", Ours: few},
		row{Name: "fanout.nodes.redis.idle.100", Unit: "B/s", Ours: many}.atMost(1.5, few, "3 hubs"),
	}, nil
}

func idleRedisTraffic(nodes int) (float64, error) {
	const length = 4 * time.Second
	var r fanoutRig
	defer r.end()
	job := fanoutJob{Party: oursRedis, Nodes: nodes, Topics: 1}
	if err := r.startServers(&job); err != nil {
		return 0, err
	}
	client := goredis.NewClient(&goredis.Options{Addr: job.Broker})
	defer client.Close()
	var bytes [2]float64
	for i := range bytes {
		time.Sleep(length)
		// A script returns only the sum, so that the measurement adds little to it.
		n, err := client.Eval(context.Background(), `local stats = redis.call('INFO', 'stats')
			return stats:match('total_net_input_bytes:(%d+)') + stats:match('total_net_output_bytes:(%d+)')`, nil).Int64()
		if err != nil {
			return 0, err
		}
		bytes[i] = float64(n)
	}
	return (bytes[1] - bytes[0]) / length.Seconds() / float64(nodes), nil
}

// brokerTLS is the client's configuration for a replicated broker, whose certificate is made for
// one run.
var brokerTLS = &tls.Config{InsecureSkipVerify: true}

// startRedis runs a Redis that writes nothing to disk and returns its address. A replicated one
// speaks TLS and has one replica, which it updates asynchronously.
func (r *fanoutRig) startRedis(replicated bool) (addr string, err error) {
	if r.dir, err = os.MkdirTemp("", "bench-redis-"); err != nil {
		return "", err
	}
	if !replicated {
		return r.runRedis(nil, "role:master", "--port")
	}
	keys := filepath.Join(r.dir, "redis.pem")
	if err := writeCertificate(keys); err != nil {
		return "", err
	}
	secure := []string{
		"--port", "0", "--tls-cert-file", keys, "--tls-key-file", keys, "--tls-ca-cert-file", keys, "--tls-auth-clients", "no",
		"--tls-replication", "yes", "--repl-diskless-sync-delay", "0", "--tls-port",
	}
	if addr, err = r.runRedis(brokerTLS, "role:master", secure...); err != nil {
		return "", err
	}
	host, port, _ := net.SplitHostPort(addr)
	_, err = r.runRedis(brokerTLS, "master_link_status:up", append([]string{"--replicaof", host, port}, secure...)...)
	return addr, err
}

// runRedis appends a free port to args and waits until INFO replication contains ready. The shell
// beside the server ends it with its standard input, like any child.
func (r *fanoutRig) runRedis(secure *tls.Config, ready string, args ...string) (addr string, err error) {
	path, err := exec.LookPath("redis-server")
	if err != nil {
		return "", fmt.Errorf("the rows of several nodes need Redis (apt-get install redis-server): %w", err)
	}
	free, err := freeAddrs(1)
	if err != nil {
		return "", err
	}
	addr = free[0]
	_, port, _ := net.SplitHostPort(addr)
	shell := []string{
		"-c", `exec 3<&0; { read line <&3; kill $$; } & exec "$@" >/dev/null`, "sh",
		path, "--bind", "127.0.0.1", "--save", "", "--dir", r.dir,
	}
	c, err := startProgram("sh", append(append(shell, args...), port)...)
	if err != nil {
		return "", err
	}
	r.brokers = append(r.brokers, c)
	return addr, await("Redis", 10*time.Millisecond, func() (bool, error) {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return false, nil
		}
		defer conn.Close()
		if secure != nil {
			conn = tls.Client(conn, secure)
		}
		fmt.Fprint(conn, "INFO replication\r\nQUIT\r\n")
		info, _ := io.ReadAll(conn) // a failure shows as a missing response
		return strings.Contains(string(info), ready), nil
	})
}

// freeAddrs returns n different loopback addresses on which nothing listens.
func freeAddrs(n int) (addrs []string, _ error) {
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer l.Close()
		addrs = append(addrs, l.Addr().String())
	}
	return addrs, nil
}

// writeCertificate writes a self-signed certificate and its key to one file.
func writeCertificate(path string) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true}
	template.Subject.CommonName = "bench"
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	return os.WriteFile(path, append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...), 0o600)
}
