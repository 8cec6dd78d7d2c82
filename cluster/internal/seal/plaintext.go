package seal

import (
	"io"
	"net"
)

// Plaintext says how a process that has keys treats unprotected traffic. A process can exchange
// traffic with those at the neighboring steps of this sequence:
//
//	no keys, SendPlaintext, AcceptPlaintext, RefusePlaintext
//
// Nothing is negotiated or remembered about a peer, so a stream never has to be dialed twice.
type Plaintext int

// These are the values of Plaintext.
const (
	RefusePlaintext Plaintext = iota // sends and accepts only encrypted traffic
	AcceptPlaintext                  // sends encrypted traffic, and accepts both kinds
	SendPlaintext                    // sends plaintext, and accepts both kinds
)

// WithPlaintext sets the treatment of plaintext. It must be called before Client and Server.
func (s *Streams) WithPlaintext(p Plaintext) { s.plaintext = p }

// WithPlaintext sets the treatment of plaintext. It must be called before Seal, Open and Overhead.
func (d *Datagrams) WithPlaintext(p Plaintext) { d.plaintext = p }

// peekedConn is a connection whose first byte has been read, and is returned again by Read. That
// byte distinguishes streamMagic from a TLS record.
type peekedConn struct {
	net.Conn
	first []byte // empty once Read has returned it
}

func peek(conn net.Conn) (*peekedConn, error) {
	c := &peekedConn{conn, make([]byte, 1)}
	_, err := io.ReadFull(conn, c.first)
	return c, err
}

func (c *peekedConn) Read(b []byte) (int, error) {
	if len(c.first) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.first)
	c.first = c.first[n:]
	return n, nil
}
