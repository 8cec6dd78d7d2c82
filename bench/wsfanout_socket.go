package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"net"
	"net/http"
	"strings"
)

// These are the first bytes of unfragmented WebSocket frames.
const (
	textFrame = 0x81
	pingFrame = 0x89
	pongFrame = 0x8a
)

// A clientSocket is a minimal WebSocket client, which leaves the processors to the servers.
type clientSocket struct {
	conn net.Conn
	in   *bufio.Reader
}

// subscribe opens a WebSocket and says hello.
func subscribe(addr string, hello []string, topic string) (*clientSocket, error) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	c := &clientSocket{conn: conn, in: bufio.NewReaderSize(conn, 16<<10)} // more than is in flight

	fmt.Fprint(conn, "GET /ws HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n")
	resp, err := http.ReadResponse(c.in, nil)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusSwitchingProtocols {
		return nil, fmt.Errorf("handshake: %s", resp.Status)
	}

	for _, h := range hello {
		if err := c.write(textFrame, []byte(strings.ReplaceAll(h, "TOPIC", topic))); err != nil {
			return nil, err
		}
		if _, err := c.read(); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// write sends a frame with a payload of at most 125 bytes. Its mask is zero, which changes nothing.
func (c *clientSocket) write(kind byte, payload []byte) error {
	_, err := c.conn.Write(append([]byte{kind, 0x80 | byte(len(payload)), 0, 0, 0, 0}, payload...))
	return err
}

// read returns the payload of a server's frame that fits the buffer. It is valid until the next
// read. If the frame is a ping, read also responds to it, because a hub drops a silent client.
func (c *clientSocket) read() ([]byte, error) {
	b, err := c.in.Peek(2)
	if err != nil {
		return nil, err
	}
	head, n := 2, int(b[1])
	if n == 126 {
		if b, err = c.in.Peek(4); err != nil {
			return nil, err
		}
		head, n = 4, int(binary.BigEndian.Uint16(b[2:]))
	}

	if b, err = c.in.Peek(head + n); err != nil {
		return nil, err
	}
	if b[0] == pingFrame {
		if err := c.write(pongFrame, b[head:]); err != nil {
			return nil, err
		}
	}

	_, err = c.in.Discard(len(b))
	return b[head:], err
}
