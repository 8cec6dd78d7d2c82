package natsbroker

import (
	"encoding/json"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/stretchr/testify/require"
)

func FuzzSubjects(f *testing.F) {
	f.Add("nines.in.S1.*", "room.* >")
	f.Add("nines.in.*", "\r\n")
	f.Add("other.in.S1.*", "部屋")
	b := &Broker{cfg: Config{Stream: "nines"}}
	f.Fuzz(func(t *testing.T, subject, topic string) {
		c := jetstream.StreamConfig{Name: "nines", Subjects: []string{subject}}
		store := storeOf(&c)
		if store == "" {
			return
		}
		require.Equal(t, c.Subjects, withStore(c, store).Subjects)
		require.Regexp(t, `^[\w-]*$`, token(topic), "a topic is one token without wildcards")
		require.Equal(t, b.storeSubject(store, ""), prefixOf(b.storeSubject(store, token(topic))))
	})
}

// FuzzAck compares parseAck with the JSON decoder for every response that a server could send.
func FuzzAck(f *testing.F) {
	f.Add([]byte(`{"stream":"NINES","seq":7}`))
	f.Add([]byte(`{"stream":"NINES","seq":0}`))
	f.Add([]byte(`{"stream":"NINES","seq":7,"duplicate": true}`))
	f.Add([]byte(`{"stream":"NINES","domain":"hub","seq":7}`))
	f.Add([]byte(`{"stream":"NINES","seq":7,"batch":"b","count":2}`))
	f.Add([]byte(`{"error":{"code":400,"err_code":10071},"stream":"NINES","seq":0}`))
	f.Add([]byte(`{"stream":"}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		got, err := parseAck(data)
		var want struct {
			jetstream.PubAck
			Error *jetstream.APIError
		}
		if json.Unmarshal(data, &want) != nil {
			return
		}
		if want.Error != nil || want.Sequence == 0 {
			require.Error(t, err)
			return
		}
		require.NoError(t, err)
		require.Equal(t, want.Sequence, got.Sequence)
		require.Equal(t, want.Duplicate, got.Duplicate)
	})
}
