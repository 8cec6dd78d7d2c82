package wscentrifuge

import (
	"encoding/base64"
	"encoding/json"
	"io"
	"iter"
	"sync"
	"unicode/utf8"

	"github.com/centrifugal/protocol"

	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// An encoding is one of the protocol's two forms.
type encoding int

const (
	jsonLines encoding = iota
	protobuf
)

func (e encoding) protocolType() protocol.Type {
	return [...]protocol.Type{protocol.TypeJSON, protocol.TypeProtobuf}[e]
}

func (e encoding) subprotocol() string { return "centrifuge-" + string(e.protocolType()) }

// commands yields the commands of a message, and then nil if the rest is malformed.
func (e encoding) commands(message []byte) iter.Seq[*protocol.Command] {
	return func(yield func(*protocol.Command) bool) {
		var decoder protocol.CommandDecoder = protocol.NewProtobufCommandDecoder(message)
		if e == jsonLines {
			decoder = protocol.NewJSONCommandDecoder(message)
			if !utf8.Valid(message) {
				yield(nil)
				return
			}
		}

		for {
			command, err := decoder.Decode() // The last command comes with io.EOF.
			if err != nil && err != io.EOF {
				command = nil
			}
			if !yield(command) || err != nil {
				return
			}
		}
	}
}

// payload returns data as a client can take it. For JSON, other text becomes a string, and other
// bytes a string in base64.
func (e encoding) payload(data []byte) []byte {
	switch {
	case e == protobuf || len(data) == 0:
		return data
	case !utf8.Valid(data):
		return frame.Marshal(base64.StdEncoding.EncodeToString(data))
	case !json.Valid(data):
		return frame.Marshal(string(data))
	}
	return data
}

// frame returns one WebSocket message with the replies, or nil if there are none.
func (e encoding) frame(replies ...*protocol.Reply) *sock.Frame {
	if len(replies) == 0 {
		return nil
	}

	out := protocol.GetDataEncoder(e.protocolType())
	defer protocol.PutDataEncoder(e.protocolType(), out)
	for _, reply := range replies {
		b, err := protocol.GetReplyEncoder(e.protocolType()).Encode(reply)
		if err == nil {
			err = out.Encode(b)
		}
		if err != nil {
			return sock.Closing(disconnectInappropriate, "a message cannot be encoded")
		}
	}

	if e == protobuf {
		return sock.Binary(out.FinishNoCopy())
	}
	return sock.Text(out.FinishNoCopy())
}

// An event is a decoded frame of the hub. All sessions that are sent the frame share it.
type event struct {
	frame.Server
	data   []byte
	pushes [2]struct { // by encoding
		once  sync.Once
		frame *sock.Frame
	}
}

// decodeEvent is the function for Frame.Memo that makes an event of a frame.
func decodeEvent(f *sock.Frame) any {
	ev := new(event)
	ev.data, _ = ev.Decode(f.Payload()) // The hub has encoded it.
	return ev
}

func (ev *event) publication(e encoding) *protocol.Publication {
	return &protocol.Publication{Offset: ev.Offset, Data: e.payload(ev.data)}
}

// push returns the frame that delivers a message. It is encoded once for all subscribers.
func (ev *event) push(e encoding) *sock.Frame {
	p := &ev.pushes[e]
	p.once.Do(func() { p.frame = e.frame(push(&protocol.Push{Channel: ev.Topic, Pub: ev.publication(e)})) })
	return p.frame
}

func push(p *protocol.Push) *protocol.Reply { return &protocol.Reply{Push: p} }
