package search

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/nines-go/nines/examples/chat/internal/settings"
)

// object is a JSON object.
type object = map[string]any

// engine calls the REST API. The official clients are not used, because every application that
// imports this module would inherit their requirements.
type engine struct {
	url                string
	username, password string
	alias              string // Writes name the alias, so that they cannot recreate a deleted index.
	http               *http.Client
}

var errNoIndex = errors.New("the search index does not exist")

func newEngine(c settings.ElasticsearchSettings) *engine {
	timeout := time.Duration(c.RequestTimeoutSeconds) * time.Second
	// Each connection reads the certificate files. They can therefore be renewed without a restart,
	// and a missing one is an outage of the engine rather than of the server.
	dialTLS := func(ctx context.Context, network, addr string) (net.Conn, error) {
		config, err := c.TLS()
		if err != nil {
			return nil, err
		}
		return (&tls.Dialer{NetDialer: &net.Dialer{Timeout: timeout}, Config: config}).DialContext(ctx, network, addr)
	}

	return &engine{
		url:      strings.TrimRight(c.ConnectionURL, "/"),
		username: c.Username,
		password: c.Password,
		alias:    c.IndexPrefix + "chat-messages",
		http: &http.Client{
			Timeout:       timeout,
			Transport:     &http.Transport{DialTLSContext: dialTLS, MaxIdleConnsPerHost: 16, IdleConnTimeout: time.Minute},
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	}
}

// failure is the engine's description of an error.
type failure struct{ Type, Reason string }

func (f failure) Error() string { return f.Type + ": " + f.Reason }

// call sends the values as lines of JSON to the path below the alias, and decodes the response.
func (e *engine) call(ctx context.Context, method, path string, response any, values ...any) error {
	var body bytes.Buffer
	for _, v := range values {
		if err := json.NewEncoder(&body).Encode(v); err != nil {
			return err
		}
	}

	req, err := http.NewRequestWithContext(ctx, method, e.url+"/"+e.alias+path, &body)
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	if e.username != "" {
		req.SetBasicAuth(e.username, e.password)
	}

	res, err := e.http.Do(req)
	if wrapped, ok := errors.AsType[*url.Error](err); ok {
		return fmt.Errorf("the search engine cannot be reached: %w", wrapped.Err)
	}
	defer res.Body.Close()

	text, err := io.ReadAll(io.LimitReader(res.Body, 16<<20))
	if err == nil && res.StatusCode != http.StatusOK {
		var refusal struct{ Error failure }
		if json.Unmarshal(text, &refusal) != nil || refusal.Error.Type == "" { // A proxy may have responded.
			return fmt.Errorf("the search engine responds with status %s", res.Status)
		}
		if refusal.Error.Type == "index_not_found_exception" {
			return errNoIndex
		}
		return fmt.Errorf("the search engine responds with status %s: %w", res.Status, refusal.Error)
	}

	if err == nil {
		err = json.Unmarshal(text, response)
	}
	if err != nil {
		return fmt.Errorf("the response of the search engine cannot be read: %w", err)
	}
	return nil
}

// document is a message in the index.
type document struct {
	ID      string   `json:"id"`
	Seq     int64    `json:"seq"`
	Room    string   `json:"room"`
	Readers []string `json:"readers"` // the two users of a direct room, or everyone
	Text    string   `json:"text"`
}

// everyone is not a user's name.
const everyone = " everyone"

// create creates the index. It splits words as store.Words does.
func (e *engine) create(ctx context.Context) error {
	keyword := object{"type": "keyword"}
	err := e.call(ctx, http.MethodPut, "-1", &struct{}{}, object{
		"aliases": object{e.alias: object{}},
		"settings": object{"auto_expand_replicas": "0-1", "analysis": object{
			"tokenizer": object{"words": object{"type": "pattern", "pattern": `[^\p{L}\p{Nd}\p{M}]+`}},
			"analyzer":  object{"words": object{"tokenizer": "words", "filter": []string{"lowercase"}}},
		}},
		"mappings": object{"dynamic": "strict", "properties": object{
			"id": keyword, "seq": object{"type": "long"}, "room": keyword, "readers": keyword,
			"text": object{"type": "text", "analyzer": "words"},
		}},
	})
	if f, ok := errors.AsType[failure](err); ok && f.Type == "resource_already_exists_exception" {
		return nil
	}
	return err
}

// checkpoint names a message. While the database has it under that number, the index has all
// messages up to it. It is stored in the index, so that it is lost or restored together with them.
type checkpoint struct {
	Seq int64  `json:"seq"`
	ID  string `json:"id"`
}

func (e *engine) checkpoint(ctx context.Context) (checkpoint, error) {
	var indexes map[string]struct {
		Mappings struct {
			Meta checkpoint `json:"_meta"`
		}
	}
	err := e.call(ctx, http.MethodGet, "/_mapping", &indexes)
	if len(indexes) == 1 { // The engine's own tools may have renamed it.
		for _, index := range indexes {
			return index.Mappings.Meta, err
		}
	}
	return indexes[e.alias+"-1"].Mappings.Meta, err
}

func (e *engine) saveCheckpoint(ctx context.Context, c checkpoint) error {
	var response struct{ Acknowledged bool }
	err := e.call(ctx, http.MethodPut, "/_mapping", &response, object{"_meta": c})
	if err == nil && !response.Acknowledged {
		err = errors.New("the search engine has not confirmed the checkpoint")
	}
	return err
}

// write adds and removes documents. Searches see the change once it returns.
func (e *engine) write(ctx context.Context, add []document, remove []string) error {
	var lines []any
	for _, d := range add {
		lines = append(lines, object{"index": object{"_id": d.ID, "require_alias": true}}, d)
	}
	for _, id := range remove {
		lines = append(lines, object{"delete": object{"_id": id}})
	}
	if len(lines) == 0 {
		return nil
	}

	var response struct {
		Items []map[string]struct{ Error *failure }
	}
	if err := e.call(ctx, http.MethodPost, "/_bulk?refresh=true", &response, lines...); err != nil {
		return err
	}

	for _, item := range response.Items {
		for _, result := range item {
			if result.Error != nil {
				return fmt.Errorf("the search engine refuses a change: %w", *result.Error)
			}
		}
	}
	if n := len(add) + len(remove); len(response.Items) != n {
		return fmt.Errorf("the search engine confirms %d of %d changes", len(response.Items), n)
	}
	return nil
}

// hits is the result of a search.
type hits struct {
	Total struct{ Value int64 }
	Hits  []struct {
		ID   string `json:"_id"`
		Sort []json.RawMessage
	}
}

func (h hits) ids() (ids []string) {
	for _, hit := range h.Hits {
		ids = append(ids, hit.ID)
	}
	return ids
}

// search fails unless every shard has responded.
func (e *engine) search(ctx context.Context, request object) (hits, error) {
	request["_source"] = false
	var response struct{ Hits *hits }
	err := e.call(ctx, http.MethodPost, "/_search?allow_partial_search_results=false", &response, request)
	if err != nil {
		return hits{}, err
	}
	if response.Hits == nil {
		return hits{}, errors.New("the response of the search engine has no result")
	}
	return *response.Hits, nil
}
