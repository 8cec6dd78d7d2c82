package cluster

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/nines-go/nines/cluster/internal/membership"
	"github.com/nines-go/nines/cluster/internal/transport"
)

// joinQuery asks the process at an address for its identity and for its view of the sender. A node
// sends it on a separate stream, to choose its ID at start-up and to learn whether a join has
// succeeded.
//
// The JSON encodings of joinQuery and joinResponse, including the field names, are part of the wire
// protocol.
type joinQuery struct {
	ID string // the sender's ID

	// ByRow is set if the sender found this address in a row of its discovery table.
	ByRow bool `json:",omitempty"`
}

// joinResponse is the response to a joinQuery.
type joinResponse struct {
	ID      string // the responder's ID
	Highest string // the ID that a new process must exceed; see highestID
	Fate    string // the sender's state at the responder; empty if it is unknown
	Now     int64  // the responder's clock in Unix milliseconds
	Version string
	Flags   []membership.Flag `json:",omitempty"` // the flags that are set

	// Unlisted refuses a sender whose row is not in the responder's discovery table.
	Unlisted bool `json:",omitempty"`
}

const (
	maxQuerySize    = 4096
	maxResponseSize = 65535
)

// serveJoinQuery responds to one query and closes the connection.
func serveJoinQuery(c net.Conn, respond func(q joinQuery) joinResponse) {
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(transport.AdmitTimeout))
	var q joinQuery
	if readJSON(c, &q, maxQuerySize) == nil {
		_ = writeJSON(c, respond(q))
	}
}

// writeJSON writes v as JSON, preceded by its length in two big-endian bytes.
func writeJSON(w io.Writer, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if len(b) > maxResponseSize {
		return fmt.Errorf("request of %d bytes, want at most %d", len(b), maxResponseSize)
	}

	_, err = w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...))
	return err
}

// readJSON reads a value that writeJSON has written, unless it is longer than limit bytes.
func readJSON(r io.Reader, v any, limit int) error {
	var head [2]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return err
	}
	n := int(binary.BigEndian.Uint16(head[:]))
	if n > limit {
		return fmt.Errorf("response of %d bytes, want at most %d", n, limit)
	}

	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}
