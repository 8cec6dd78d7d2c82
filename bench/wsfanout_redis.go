package main

import (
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
)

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
		info, _ := io.ReadAll(conn) // a failure shows as a missing answer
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
