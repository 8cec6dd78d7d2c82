package wsfanout

import (
	"encoding/base64"
	"encoding/binary"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/frame"
)

func FuzzAssemble(f *testing.F) {
	f.Add([]byte{9, 0, 'x'}, []byte("payload"), uint8(2), uint8(255))
	f.Add([]byte{0x80}, []byte("payload"), uint8(1), uint8(1))
	f.Fuzz(func(t *testing.T, stray, payload []byte, step, lost uint8) {
		if size, _ := binary.Uvarint(stray); size > 1<<20 || lost == 0 {
			return // the first would only be slow, and the second continues the stray piece
		}
		var l link
		_, _ = l.assemble(stray)
		var got []byte
		want, at := payload, 0
		for i, part := range slices.Collect(slices.Chunk(payload, 1+int(step))) {
			piece := binary.AppendUvarint(binary.AppendUvarint(nil, uint64(len(payload))), uint64(at))
			if at += len(part); i == int(lost) {
				want = nil
				continue
			}
			whole, err := l.assemble(append(piece, part...))
			require.NoError(t, err)
			got = append(got, whole...)
		}
		require.Equal(t, string(want), string(got), "a payload arrives whole or not at all")
	})
}

func FuzzStreamInput(f *testing.F) {
	for _, body := range []string{"s 1\n{}", "s 0\n{}", "s 1", "s\n", "s 1 2\n", strings.Repeat("s", maxInputHeader) + " 1\n"} {
		f.Add(body)
	}
	f.Add("s 99999999999999999999x\n{}")
	header := regexp.MustCompile(`^[^ \n]* ([0-9]+)\n`)
	h := &Hub{cfg: Config{MaxFrame: 64}}
	f.Fuzz(func(t *testing.T, body string) {
		want := http.StatusBadRequest
		if m := header.FindStringSubmatch(body); m != nil && len(m[0]) <= maxInputHeader {
			if seq, err := strconv.ParseUint(m[1], 10, 64); err == nil && seq > 0 {
				want = http.StatusServiceUnavailable // the hub does not run
			}
		}
		w := httptest.NewRecorder()
		h.serveInput(w, &http.Request{Body: io.NopCloser(strings.NewReader(body))})
		require.Equal(t, want, w.Code)
	})
}

func FuzzLastEventID(f *testing.F) {
	for _, id := range []string{"", "room=1%7C1.a%3A3%7C1.a%3A3%7Cx", "a=1|1.a:3||&%0A=1|2.b:1||", "room=", "%"} {
		f.Add(id)
	}
	h := &Hub{log: slog.New(slog.DiscardHandler)}
	resume := func(id string) *eventSourceState {
		r := &http.Request{Header: http.Header{"Last-Event-Id": {id}}}
		return (&connHandler{hub: h, token: []byte{}}).beginEventSource(httptest.NewRecorder(), r, nil)
	}
	f.Fuzz(func(t *testing.T, id string) {
		e := resume(id)
		if e == nil {
			return
		}
		field := string(e.appendID(nil))
		require.Regexp(t, `^id: [!-~]*\n$`, field)
		again := resume(strings.TrimSpace(strings.TrimPrefix(field, "id:")))
		require.NotNil(t, again, "the hub accepts its own %q", field)
		require.Len(t, again.topics, len(e.topics))
		require.Equal(t, field, string(again.appendID(nil)))
	})
}

func FuzzBearer(f *testing.F) {
	f.Add("nines", []byte("token"))
	f.Add("a;q=1, nines.bearer.!", []byte("\x00, \xff"))
	f.Fuzz(func(t *testing.T, others string, token []byte) {
		offer := frame.BearerPrefix + base64.RawURLEncoding.EncodeToString(token)
		sent := &http.Request{Header: http.Header{"Sec-Websocket-Protocol": {others + ", " + offer}}}
		r, got := withBearer(sent)
		require.Empty(t, sent.Header.Get("Authorization"), "the caller's request is unchanged")
		require.Equal(t, "Bearer "+string(got), r.Header.Get("Authorization"))
		if !strings.Contains(others, frame.BearerPrefix) {
			require.Equal(t, string(token), string(got))
		}
	})
}
