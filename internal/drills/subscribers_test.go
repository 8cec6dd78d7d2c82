package drills

import (
	"strconv"
	"strings"
	"time"

	"github.com/nines-go/nines/internal/drills/laws"
	"github.com/nines-go/nines/wsfanout/client"
)

// The slow subscriber connects to any web node, and falls behind in each burst.
const (
	slowSubscriber = "slow subscriber"
	slowReadTime   = 80 * time.Millisecond
)

// subscribe connects a WebSocket to one of the nodes, and resumes there whenever it has lost its
// connection. The Start of a message's record is the time at which it was sent.
func (r *rig) subscribe(name string, readTime time.Duration, nodes ...*node) error {
	var urls []string
	for _, n := range nodes {
		urls = append(urls, "ws://"+n.addr+"/ws")
	}

	c, err := client.Dial(r.t.Context(), client.Config{
		URLs: urls, Transport: client.WebSocket,
		Topics:   append([]string{"outbox"}, nodeNames...),
		MinRetry: pollInterval, MaxRetry: 2 * pollInterval,
		OnMessage: func(m client.Message) {
			record := laws.Record{Node: name, Op: "messages", End: r.now(), Name: strings.Trim(string(m.Data), `"`)}
			if m.Topic == "outbox" {
				record.Op = "outbox"
			}
			_, sent, _ := strings.Cut(record.Name, "-")
			nanoseconds, _ := strconv.ParseInt(sent, 10, 64)
			record.Start = time.Duration(nanoseconds)
			r.add(record)
			r.wait(readTime)
		},
		OnGap: func(gap client.Gap) {
			if !gap.Filled {
				r.add(laws.Record{Node: name, Op: "gap", End: r.now(), Name: gap.Topic, Err: gap.Reason})
			}
		},
	})
	if err == nil {
		r.t.Cleanup(func() { c.Close() })
	}
	return err
}
