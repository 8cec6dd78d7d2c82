package cluster

import (
	"context"
	"encoding/json"
	"fmt"
)

// HandleJSON is like [Node.Handle], but decodes the payload from JSON into a Q and encodes the
// result. If the payload cannot be decoded, fn is not called and a request fails with the decoding
// error.
func HandleJSON[Q, A any](n *Node, topic string, fn func(ctx context.Context, from string, q Q) (A, error)) (stop func()) {
	return n.Handle(topic, func(ctx context.Context, from string, payload []byte) ([]byte, error) {
		var q Q
		if err := json.Unmarshal(payload, &q); err != nil {
			return nil, fmt.Errorf("decode %T: %w", q, err)
		}
		a, err := fn(ctx, from, q)
		if err != nil {
			return nil, err
		}
		return json.Marshal(a)
	})
}

// RequestJSON is like [Node.Request], but encodes q as JSON and decodes the response into an A.
func RequestJSON[A, Q any](ctx context.Context, n *Node, to, topic string, q Q) (A, error) {
	var a A
	payload, err := json.Marshal(q)
	if err != nil {
		return a, fmt.Errorf("cluster: request %.255q to %s: encode %T: %w", topic, to, q, err)
	}
	b, err := n.Request(ctx, to, topic, payload)
	if err != nil {
		return a, err
	}
	if err := json.Unmarshal(b, &a); err != nil {
		return a, fmt.Errorf("cluster: request %.255q to %s: decode %T: %w", topic, to, a, err)
	}
	return a, nil
}
