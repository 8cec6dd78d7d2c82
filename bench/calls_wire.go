package main

import (
	"bytes"
	"encoding/binary"
	"net"
	"time"
)

// ha.Connect opens its own pools, so no connector can count or delay their statements. A
// wireListener does both as the listener of a proxy. Its clients must not use TLS.
type wireListener struct {
	net.Listener
	mysql bool
	link  *distantLink
	count *statementCount
}

func (l wireListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	c := &wireConn{Conn: conn, listener: l, prepared: map[string]string{}, delivered: make(chan struct{})}
	close(c.delivered)
	if !l.mysql {
		c.unparsed = []byte{0} // PostgreSQL's first message has no byte for its type.
	}
	return c, nil
}

// A wireConn is the proxy's connection to a client.
type wireConn struct {
	net.Conn
	listener  wireListener
	unparsed  []byte
	prepared  map[string]string // statements by name
	delivered chan struct{}     // closed when the last write has reached the client
}

// Write delays the server's data by a round trip. Unlike a sleep, it does not limit the bandwidth.
func (c *wireConn) Write(b []byte) (int, error) {
	data := bytes.Clone(b)
	previous, delivered := c.delivered, make(chan struct{})
	c.delivered = delivered
	time.AfterFunc(time.Duration(c.listener.link.delay.Load()), func() {
		defer close(delivered)
		<-previous
		_, _ = c.Conn.Write(data) // Read reports a broken connection.
	})
	return len(b), nil
}

// Read counts the client's statements, including BEGIN, COMMIT and a driver's pings.
func (c *wireConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.unparsed = append(c.unparsed, b[:n]...)

	parse := c.parsePostgres
	if c.listener.mysql {
		parse = c.parseMySQL
	}
	for size := parse(c.unparsed); size > 0; size = parse(c.unparsed) {
		c.unparsed = c.unparsed[size:]
	}
	return n, err
}

// parsePostgres returns the size of the first message, or 0 if it is incomplete.
func (c *wireConn) parsePostgres(b []byte) int {
	const header = 5
	if len(b) < header {
		return 0
	}
	size := 1 + int(binary.BigEndian.Uint32(b[1:]))
	if len(b) < size {
		return 0
	}

	const query, parse, bind = 'Q', 'P', 'B'
	switch texts := bytes.SplitN(b[header:size], []byte{0}, 3); b[0] {
	case query:
		c.listener.count.note(string(texts[0]))
	case parse:
		c.prepared[string(texts[0])] = string(texts[1])
	case bind:
		c.listener.count.note(c.prepared[string(texts[1])])
	}
	return size
}

// parseMySQL is like parsePostgres. The driver executes a statement right after it has prepared it.
func (c *wireConn) parseMySQL(b []byte) int {
	const header = 4
	if len(b) < header {
		return 0
	}
	size := header + int(binary.LittleEndian.Uint32(b)&0xffffff)
	if len(b) < size {
		return 0
	}
	if isCommand := b[3] == 0 && size > header; !isCommand {
		return size
	}

	const query, ping, prepare, execute = 0x03, 0x0e, 0x16, 0x17
	switch text := b[header+1 : size]; b[header] {
	case query:
		c.listener.count.note(string(text))
	case ping:
		c.listener.count.note("-- ping")
	case prepare:
		c.prepared[""] = string(text)
	case execute:
		c.listener.count.note(c.prepared[""])
	}
	return size
}
