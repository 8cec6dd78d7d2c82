package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"
	"time"

	"github.com/coder/websocket"

	"github.com/nines-go/nines/wsfanout"
)

// The guide has the following functions verbatim.

func serveSocket(hub *wsfanout.Hub, w http.ResponseWriter, r *http.Request, id wsfanout.Identity) {
	sub, err := hub.Subscribe(r.Context(), "user/"+id.User, &wsfanout.SubscribeOptions{Identity: id, Device: id.Session})
	if err != nil {
		refuse(w, err)
		return
	}
	defer sub.Close()
	conn, err := websocket.Accept(w, r, nil)
	if err != nil {
		return
	}
	defer conn.CloseNow()
	ctx := conn.CloseRead(context.Background()) // ends when the client leaves
	for {
		e, err := sub.Next(ctx)
		if err != nil {
			conn.Close(websocket.StatusGoingAway, "")
			return
		}
		if e.Gap == "" {
			limited, cancel := context.WithTimeout(ctx, 30*time.Second)
			err = errors.Join(conn.Write(limited, websocket.MessageText, e.Data), conn.Ping(limited))
			cancel()
			if err != nil {
				return
			}
		}
		sub.Ack() // The pong shows that the client has read the message.
	}
}

func refuse(w http.ResponseWriter, err error) {
	if errors.Is(err, wsfanout.ErrForbidden) {
		http.Error(w, "forbidden", http.StatusForbidden)
		return
	}
	w.Header().Set("Retry-After", "3")
	http.Error(w, "try again", http.StatusServiceUnavailable)
}

func serveEvents(hub *wsfanout.Hub, w http.ResponseWriter, r *http.Request, id wsfanout.Identity) {
	opts := &wsfanout.SubscribeOptions{Identity: id, AsConn: true, Cursor: r.Header.Get("Last-Event-ID")}
	sub, err := hub.SubscribeMany(r.Context(), []string{"user/" + id.User, "announcements"}, opts)
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // for nginx
	if errors.Is(err, wsfanout.ErrForbidden) {
		refuse(w, err)
		return
	} else if errors.Is(err, fs.ErrInvalid) {
		fmt.Fprint(w, "id: \nevent: reload\ndata:\n\n") // The client reconnects without its ID.
		return
	} else if err != nil {
		fmt.Fprint(w, "retry: 3000\n\n") // An EventSource gives up after any status but 200.
		return
	}
	defer sub.Close()

	// A line without the prefix would be lost, or taken for a field such as "event".
	continueData := strings.NewReplacer("\r\n", "\ndata: ", "\r", "\ndata: ", "\n", "\ndata: ")
	for event := ""; ; {
		fmt.Fprintf(w, "id: %s\n%s\n", sub.Cursor(), event)
		if http.NewResponseController(w).Flush() != nil {
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), 25*time.Second)
		e, err := sub.Next(ctx)
		cancel()
		filledGap := e.Gap != "" && e.Filled
		switch {
		case errors.Is(err, context.DeadlineExceeded) || filledGap:
			event = "" // Sending only the ID keeps the connection open.
		case err != nil:
			return
		case e.Gap != "":
			event = "event: reload\ndata:\n"
		default:
			event = "data: " + continueData.Replace(string(e.Data)) + "\n"
		}
	}
}

func servePoll(hub *wsfanout.Hub, w http.ResponseWriter, r *http.Request, id wsfanout.Identity) {
	opts := &wsfanout.SubscribeOptions{Identity: id, AsConn: true, Cursor: r.FormValue("cursor")}
	sub, err := hub.Subscribe(r.Context(), "user/"+id.User, opts)
	w.Header().Set("Content-Type", "application/json")
	if errors.Is(err, fs.ErrInvalid) {
		fmt.Fprintln(w, `{"cursor":"","messages":[],"reload":true}`)
		return
	} else if err != nil {
		refuse(w, err)
		return
	}
	defer sub.Close()

	messages := []any{}
	reload := false
	// The first request returns at once, so that the client has a cursor to resume from.
	for wait := 25 * time.Second; opts.Cursor != "" && len(messages) < 100; wait = 10 * time.Millisecond {
		ctx, cancel := context.WithTimeout(r.Context(), wait)
		e, err := sub.Next(ctx)
		cancel()
		if err != nil {
			break
		}

		switch {
		case e.Gap != "":
			reload = reload || !e.Filled
		case json.Valid(e.Data):
			messages = append(messages, json.RawMessage(e.Data))
		default:
			messages = append(messages, string(e.Data))
		}
	}
	json.NewEncoder(w).Encode(map[string]any{"cursor": sub.Cursor(), "messages": messages, "reload": reload})
}

func serveLines(hub *wsfanout.Hub, w http.ResponseWriter, r *http.Request, id wsfanout.Identity) {
	opts := &wsfanout.SubscribeOptions{Identity: id, AsConn: true, AfterID: r.FormValue("since")}
	sub, err := hub.Subscribe(r.Context(), "user/"+id.User, opts)
	if errors.Is(err, fs.ErrInvalid) {
		http.Error(w, "since is not the ID of a message", http.StatusBadRequest)
		return
	} else if err != nil {
		refuse(w, err)
		return
	}
	defer sub.Close()

	w.Header().Set("Content-Type", "application/x-ndjson")
	for http.NewResponseController(w).Flush() == nil {
		e, err := sub.Next(r.Context())
		switch {
		case err != nil:
			return
		case e.Gap == "":
			json.NewEncoder(w).Encode(map[string]string{"id": e.ID, "text": string(e.Data)})
		case !e.Filled:
			fmt.Fprintln(w, `{"reload":true}`)
		}
	}
}
