//go:build linux

package soak

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net/http"
	"net/http/cookiejar"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/soak/history"
	"github.com/nines-go/nines/wsfanout/client"
)

const (
	requestTimeout = 3 * time.Second
	fileInterval   = 500 * time.Millisecond
	floodInterval  = 350 * time.Millisecond // of each of 30 connections for each poster
)

var site = "http://" + addr(proxyHost)

// A user sends requests through the proxy with its own cookies, as a browser does.
type user struct {
	*rig
	name, room string
	browser    *http.Client
	posts      int
	files      []string
}

func (r *rig) signUp(name string) *user {
	jar, _ := cookiejar.New(nil)
	u := &user{rig: r, name: name, browser: &http.Client{Jar: jar, Timeout: waitTimeout, Transport: r.transport()}}
	defer func() { u.browser.Timeout = requestTimeout }() // hashing a password is slow on a busy machine
	r.t.Cleanup(u.browser.CloseIdleConnections)
	account := map[string]string{"username": name, "password": "correct horse"}
	require.NoError(r.t, await(func() error {
		if u.call("/api/v4/users", account, nil) == nil {
			return nil
		}
		return u.call("/api/v4/users/login", account, nil) // an earlier request may have succeeded
	}))
	return u
}

type statusError int

func (e statusError) Error() string { return fmt.Sprint("status ", int(e)) }

// call sends one request: a POST of in, or a GET if in is nil. Bytes are sent and received as they
// are, and other values as JSON.
func (u *user) call(path string, in, out any) error {
	method := http.MethodGet
	body, raw := in.([]byte)
	if in != nil {
		if method = http.MethodPost; !raw {
			body, _ = json.Marshal(in)
		}
	}
	req, _ := http.NewRequest(method, site+path, bytes.NewReader(body))
	req.Header.Set("Content-Type", "application/json")
	res, err := u.browser.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if body, err = io.ReadAll(res.Body); err != nil {
		return err
	}
	if res.StatusCode >= 300 {
		return statusError(res.StatusCode)
	}
	if to, raw := out.(*[]byte); raw {
		*to = body
	} else if out != nil {
		return json.Unmarshal(body, out)
	}
	return nil
}

// repeat calls try until it succeeds, and records the operation.
func (u *user) repeat(op history.Op, try func(op *history.Op) error) bool {
	op.Client, op.Start = u.name, u.now()
	for u.now()-op.Start < waitTimeout && u.t.Context().Err() == nil {
		if op.OK = try(&op) == nil; op.OK {
			break
		}
		op.Failures++
		<-time.After(min(time.Duration(op.Failures)*20*time.Millisecond, 200*time.Millisecond))
	}
	op.End = u.now()
	u.record(func(h *history.History) { h.Ops = append(h.Ops, op) })
	return op.OK
}

type message struct {
	Client string
	N      int
	Seq    int64
}

// postAndRead sends the next post, and reads it back through any node and replica.
func (u *user) postAndRead() {
	u.posts++
	text := "hello"
	if u.posts%4 == 0 {
		text = strings.Repeat("larger than one packet ", 100)
	}
	post := map[string]any{"room": u.room, "id": fmt.Sprint(u.name, "-", u.posts), "client": u.name, "n": u.posts, "text": text}
	sent := message{Client: u.name, N: u.posts}
	if !u.repeat(history.Op{Kind: history.Post, Topic: "room:" + u.room, Number: u.posts}, func(*history.Op) error {
		return u.call("/api/v4/posts", post, &sent)
	}) {
		return
	}

	// With "before", the server would notice a replica that lacks the message, and read the master.
	page := fmt.Sprint("after=", sent.Seq-1)
	if sent.Seq == 1 {
		page = "before=2" // The server takes after=0 for no bound.
	}
	u.repeat(history.Op{Kind: history.Read, Number: u.posts}, func(op *history.Op) error {
		var list []message
		err := u.call(fmt.Sprintf("/api/v4/rooms/%s/messages?limit=1&%s", u.room, page), nil, &list)
		op.Found = slices.Contains(list, sent)
		return err
	})
}

func checksum(content []byte) string { return fmt.Sprintf("%x", sha256.Sum256(content)) }

// uploadAndDownload stores a new file and fetches any of the user's files.
func (u *user) uploadAndDownload() {
	content := make([]byte, 32<<10)
	_, _ = rand.Read(content)
	u.repeat(history.Op{Kind: history.Upload, Sum: checksum(content)}, func(op *history.Op) error {
		var stored struct{ Key string }
		err := u.call("/api/v4/files?name=soak.bin", content, &stored)
		if op.Key = stored.Key; err == nil {
			u.files = append(u.files, stored.Key)
		}
		return err
	})
	if len(u.files) > 0 {
		u.download(u.files[mathrand.N(len(u.files))])
	}
}

func (u *user) download(key string) {
	u.repeat(history.Op{Kind: history.Download, Key: key}, func(op *history.Op) error {
		var content []byte
		err := u.call("/api/v4/files/"+key, nil, &content)
		if err == nil {
			op.Sum = checksum(content)
		} else if err == statusError(http.StatusNotFound) {
			return nil
		}
		return err
	})
}

// subscribe records the events of the user's room until the test ends.
func (u *user) subscribe() {
	s := &history.Subscriber{Name: u.name, Topic: "room:" + u.room}
	add := func(e history.Event) {
		e.At = u.now()
		u.record(func(*history.History) { s.Events = append(s.Events, e) })
	}
	u.record(func(h *history.History) { h.Subscribers = append(h.Subscribers, s) })
	c, err := client.Dial(u.t.Context(), client.Config{
		URLs: []string{site + "/api/v4/websocket"}, Topics: []string{s.Topic},
		HTTPClient: &http.Client{Jar: u.browser.Jar, Transport: u.transport(), Timeout: requestTimeout},
		MinRetry:   50 * time.Millisecond, MaxRetry: time.Second,
		OnGap: func(g client.Gap) { add(history.Event{Gap: true, Filled: g.Filled}) },
		OnMessage: func(m client.Message) {
			var post message
			if json.Unmarshal(m.Data, &post) == nil && post.N > 0 {
				add(history.Event{Client: post.Client, Number: post.N})
			}
		},
	})
	require.NoError(u.t, err)
	u.t.Cleanup(func() { _ = c.Close() })
	require.Eventually(u.t, func() bool { return c.Stats().Fresh > 0 }, waitTimeout, 10*time.Millisecond)
}

// A load is two users in each room, who post, read and subscribe, and one user with files.
type load struct {
	posters  []*user
	uploader *user
	flooder  *user
	running  sync.WaitGroup
}

func (r *rig) startLoad(ctx context.Context, rooms, rate int) *load {
	l := &load{uploader: r.signUp("uploader"), flooder: r.signUp("flooder")}
	var room struct{ ID string }
	for i := range 2 * rooms {
		u := r.signUp(fmt.Sprint("user", i+1))
		if i%2 == 0 {
			require.NoError(r.t, await(func() error {
				return u.call("/api/v4/rooms", map[string]string{"name": rand.Text()}, &room)
			}))
		}
		u.room = room.ID
		u.subscribe()
		l.posters = append(l.posters, u)
	}
	for _, u := range l.posters {
		l.running.Go(func() { every(ctx, time.Second/time.Duration(rate), u.postAndRead) })
	}
	l.running.Go(func() { every(ctx, fileInterval, l.uploader.uploadAndDownload) })
	return l
}

// flood adds ten times the default rate of requests, on many connections, until ctx ends.
// It returns how long the refused ones took, sorted.
func (l *load) flood(ctx context.Context) (refusals []time.Duration) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	for i := range 30 * len(l.posters) {
		room := l.posters[i%len(l.posters)].room
		wg.Go(func() {
			<-time.After(mathrand.N(floodInterval))
			every(ctx, floodInterval, func() {
				start := time.Now()
				if l.flooder.call("/api/v4/rooms/"+room+"/messages", nil, nil) == statusError(http.StatusServiceUnavailable) {
					mu.Lock()
					refusals = append(refusals, time.Since(start))
					mu.Unlock()
				}
			})
		})
	}
	wg.Wait()
	slices.Sort(refusals)
	return refusals
}
