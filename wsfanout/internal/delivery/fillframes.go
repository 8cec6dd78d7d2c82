package delivery

import (
	"bytes"
	"hash/maphash"
	"runtime"
	"sync"
	"weak"

	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// fillFrames lets subscribers that miss the same message share its frame. After a restart, all of
// them can be waiting to send the same megabytes. The zero value is ready to use.
type fillFrames struct {
	byHash sync.Map // from the hash of a payload to a weak.Pointer[sock.Frame]
}

// encode returns the frames of a topic's messages.
func (f *fillFrames) encode(topic string, messages []Message) (frames []*sock.Frame) {
	var payload []byte
	for _, m := range messages {
		payload = frame.AppendMessage(payload[:0], frame.Fill, topic, "", 0, m.ID, m.Data)
		frames = append(frames, f.frameOf(payload))
	}
	return frames
}

// frameOf returns a frame with the payload, which is an existing one if a subscriber still holds
// it.
func (f *fillFrames) frameOf(payload []byte) *sock.Frame {
	hash := maphash.Bytes(filledSeed, payload)
	if ref, ok := f.byHash.Load(hash); ok {
		if shared := ref.(weak.Pointer[sock.Frame]).Value(); shared != nil && bytes.Equal(shared.Payload(), payload) {
			return shared
		}
	}

	created := sock.Text(payload)
	ref := weak.Make(created)
	f.byHash.Store(hash, ref)
	runtime.AddCleanup(created, func(hash uint64) { f.byHash.CompareAndDelete(hash, ref) }, hash)
	return created
}
