package console

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
)

// Client calls the console of a running node, for scripts and command-line tools. It is safe for
// concurrent use. Its calls have no timeout other than their context's.
type Client struct {
	// URL is the address of the console's page, such as "https://app.example.com/ha/".
	URL string
	// Token is the token of [RequireToken]. It is not sent if it is empty.
	Token string
	// HTTPClient sends the requests. The default is http.DefaultClient.
	HTTPClient *http.Client
}

// ResponseError is the error of a [Client] call whose response has a status other than 200.
type ResponseError struct {
	Method     string // of the request
	StatusCode int
	Message    string // from the body
}

func (e *ResponseError) Error() string {
	return fmt.Sprintf("%d %s: %s", e.StatusCode, strings.ToLower(http.StatusText(e.StatusCode)), e.Message)
}

// Status returns the state of all nodes.
func (c *Client) Status(ctx context.Context) (Status, error) {
	var s Status
	err := c.decode(ctx, "status.json", nil, &s)
	if err == nil && s.Schema == 0 {
		err = errNotConsole
	}
	return s, err
}

// Act runs an action. It returns the result of each node that should run it, by ID: the text of an
// error, or "" for success. A node whose text begins with "not reached" will not run the action.
// One with "outcome unknown" may have run it or still run it, as may any node after an error.
func (c *Client) Act(ctx context.Context, action ActionRequest) (map[string]string, error) {
	return c.results(ctx, "action", action)
}

// Forget removes a member that is down and will not return. Its results are like those of Act.
func (c *Client) Forget(ctx context.Context, id string) (map[string]string, error) {
	return c.results(ctx, "forget", map[string]string{"node": id})
}

// Bundle returns a zip file with the status, settings, logs and goroutines of every node. Its
// missing.txt names the nodes that it lacks.
func (c *Client) Bundle(ctx context.Context) ([]byte, error) {
	archive, err := c.Do(ctx, "bundle", bundleRequest{})
	if err == nil && !bytes.HasPrefix(archive, []byte("PK")) {
		return nil, errNotConsole
	}
	return archive, err
}

var errNotConsole = errors.New("console: the response is not from a console: check the URL")

func (c *Client) results(ctx context.Context, route string, body any) (map[string]string, error) {
	var response struct{ Results map[string]string }
	err := c.decode(ctx, route, body, &response)
	if err == nil && response.Results == nil {
		err = errNotConsole
	}
	return response.Results, err
}

func (c *Client) decode(ctx context.Context, route string, body, v any) error {
	response, err := c.Do(ctx, route, body)
	if err == nil && json.Unmarshal(response, v) != nil {
		return errNotConsole
	}
	return err
}

// maxResponse bounds the memory that a response takes.
const maxResponse = 1 << 30

// Do requests any route below the console's URL, such as "joblist.json?state=failed", and returns
// the body of the response. If body is not nil it is posted: a []byte as it is, and any other value
// as JSON.
func (c *Client) Do(ctx context.Context, route string, body any) ([]byte, error) {
	req, err := c.request(ctx, route, body)
	if err != nil {
		return nil, err
	}

	// The console may carry out a POST whose response is lost, even after the caller has given up.
	var caution string
	if req.Method == http.MethodPost {
		caution = "; the outcome is unknown, so check it before you repeat the request"
	}

	res, err := cmp.Or(c.HTTPClient, http.DefaultClient).Do(req)
	if err != nil {
		if e, ok := errors.AsType[*net.OpError](err); ok && e.Op == "dial" {
			caution = "" // Nothing was sent.
		}
		return nil, fmt.Errorf("console: %w%s", err, caution)
	}
	defer res.Body.Close()

	response, err := io.ReadAll(http.MaxBytesReader(nil, res.Body, maxResponse))
	if err != nil {
		return nil, fmt.Errorf("console: read the response: %w%s", err, caution)
	}

	if res.StatusCode != http.StatusOK {
		var wrapped struct{ Message string } // from the program's own middleware
		_ = json.Unmarshal(response, &wrapped)
		text := strings.Join(strings.Fields(fmt.Sprintf("%.300s", response)), " ")
		text = cmp.Or(wrapped.Message, text)
		if res.StatusCode >= http.StatusBadGateway { // from a proxy
			text += caution
		}
		return nil, &ResponseError{req.Method, res.StatusCode, text}
	}
	return response, nil
}

func (c *Client) request(ctx context.Context, route string, body any) (*http.Request, error) {
	method := http.MethodPost
	contentType := "application/octet-stream"
	content, raw := body.([]byte)
	if body == nil {
		method = http.MethodGet
	} else if !raw {
		var err error
		if content, err = json.Marshal(body); err != nil {
			return nil, fmt.Errorf("console: %w", err)
		}
		contentType = "application/json"
	}

	url := strings.TrimSuffix(c.URL, "/") + "/" + route
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(content))
	if err != nil || req.URL.Host == "" || strings.ContainsAny(c.URL, "?#") {
		// The URL and its parse error can hold a password, so neither is quoted.
		return nil, errors.New("console: the URL is not valid: use one like http://localhost:8080/ha/")
	}

	if body != nil {
		req.Header.Set("Content-Type", contentType)
	}
	if token := strings.TrimSpace(c.Token); token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	return req, nil
}
