package kv

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/nines-go/nines/internal/expiring"
	"github.com/nines-go/nines/internal/health"
)

const (
	maxIssued      = 32 // Programs read their keys at startup, and each costs a query per interval.
	secretInterval = 10 * time.Second
)

// Secret returns size random bytes, from 1 to 1,024, that are the same for every caller with that
// name on all nodes. The first call creates them, and they never expire. No other method can read
// or change a secret; to replace one, use a new name. Secret fails on a Store from WithTx, because
// a rollback would discard a secret that is already in use.
//
// If a failover or a restore loses one of the first 32 secrets that this process has read, Run
// stores it again within 10 s. Check warns if another process has created a different one first.
func (s *Store) Secret(ctx context.Context, name string, size int) ([]byte, error) {
	switch {
	case size < 1 || size > 1024:
		return nil, fmt.Errorf("kv: secret %q: the size is %d: use 1 to 1,024 bytes, such as 32", name, size)
	case s.tx != nil:
		return nil, fmt.Errorf("kv: secret %q: call Secret outside the transaction", name)
	}
	id := secretID{"secret" + s.namespace, name} // no call of Namespace gives this
	secret, err := s.ensureSecret(ctx, id, size)
	switch {
	case err != nil:
		return nil, err
	case len(secret) != size:
		return nil, fmt.Errorf("kv: secret %q has %d bytes, not %d: use that size or a new name",
			name, len(secret), size)
	}
	s.issued.add(id, secret)
	return secret, nil
}

// ensureSecret returns the stored secret. If there is none, it first stores the one that this
// process uses, or else a new one.
func (s *Store) ensureSecret(ctx context.Context, id secretID, size int) ([]byte, error) {
	secrets := *s
	secrets.namespace = id.namespace
	secret, err := secrets.Get(ctx, id.name)
	if !errors.Is(err, ErrNotFound) {
		return secret, err
	}
	if secret = s.issued.all()[id]; secret == nil {
		secret = make([]byte, size)
		rand.Read(secret)
	}
	if _, err := secrets.Add(ctx, id.name, secret, 0); err != nil {
		return nil, err
	}
	return secrets.Get(ctx, id.name)
}

// restoreSecrets compares the secrets in use with the table. Check reports an outage by itself.
func (s *Store) restoreSecrets(ctx context.Context) {
	var conflict error
	for id, used := range s.issued.all() {
		stored, err := expiring.Within(ctx, secretInterval, func(ctx context.Context) ([]byte, error) {
			return (&Store{shared: s.shared}).ensureSecret(ctx, id, len(used))
		})
		if err != nil {
			return
		}
		if !bytes.Equal(stored, used) {
			conflict = health.Warning(fmt.Errorf("kv: the database has lost the secret %q that this process uses, "+
				"and now has another", id.name), "restart this process")
		}
	}
	s.secretErr.Store(&conflict)
}

type secretID struct{ namespace, name string }

// issuedSecrets are the secrets that the program may still use. It is safe for concurrent use.
type issuedSecrets struct {
	mu      sync.Mutex
	secrets map[secretID][]byte
}

func (i *issuedSecrets) add(id secretID, secret []byte) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.secrets == nil {
		i.secrets = map[secretID][]byte{}
	}
	if i.secrets[id] == nil && len(i.secrets) < maxIssued {
		i.secrets[id] = bytes.Clone(secret)
	}
}

func (i *issuedSecrets) all() map[secretID][]byte {
	i.mu.Lock()
	defer i.mu.Unlock()
	return maps.Clone(i.secrets)
}
