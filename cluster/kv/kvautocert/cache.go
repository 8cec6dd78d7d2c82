// Package kvautocert keeps the certificates of golang.org/x/crypto/acme/autocert in a kv.Store, so
// that all nodes use the same ones.
//
//	store, err := kv.Open(ctx, kv.Config{DB: db})
//	cache := kvautocert.New(store) // the Cache of an autocert.Manager
//
// The cache also holds the account key and the responses to challenges, so the certificate
// authority may reach any node. It is a separate package so that kv does not link x/crypto.
package kvautocert

import (
	"context"
	"errors"

	"golang.org/x/crypto/acme/autocert"

	"github.com/nines-go/nines/cluster/kv"
)

// New returns a cache in the namespace "autocert" of store. Its entries do not expire, and include
// unencrypted private keys. During a database outage it returns errors and not cache misses, so
// that a Manager does not request new certificates.
func New(store *kv.Store) autocert.Cache { return cache{store.Namespace("autocert")} }

type cache struct{ values *kv.Store }

func (c cache) Get(ctx context.Context, key string) ([]byte, error) {
	data, err := c.values.Get(ctx, key)
	if errors.Is(err, kv.ErrNotFound) {
		return nil, autocert.ErrCacheMiss // the Manager compares it with ==
	}
	return data, err
}

func (c cache) Put(ctx context.Context, key string, data []byte) error {
	return c.values.Set(ctx, key, data, 0)
}

func (c cache) Delete(ctx context.Context, key string) error { return c.values.Delete(ctx, key) }
