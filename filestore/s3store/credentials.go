package s3store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

const (
	refreshInterval = time.Minute // for credentials without an expiry
	refreshBackoff  = time.Second // after a failed refresh
)

// Credentials are the keys that sign requests.
type Credentials struct {
	AccessKey, SecretKey, SessionToken string

	// Expires is when the keys stop working. They are refreshed halfway to that time, or every
	// minute if it is zero, and also after the server has rejected them.
	Expires time.Time
}

// String returns the credentials without their secrets.
func (c Credentials) String() string {
	return fmt.Sprintf("s3store.Credentials{AccessKey:%q}", c.AccessKey)
}

// GoString is the same as String.
func (c Credentials) GoString() string { return c.String() }

// CredentialsProvider supplies keys that change while the store is open, such as those of an
// assumed role or a secret manager.
type CredentialsProvider interface {
	// Retrieve returns the current keys. A store makes one call at a time, limited by
	// Config.RequestTimeout. After an error it keeps using the previous keys until they expire.
	Retrieve(ctx context.Context) (Credentials, error)
}

// CredentialsFunc adapts a function to CredentialsProvider.
type CredentialsFunc func(ctx context.Context) (Credentials, error)

// Retrieve calls f.
func (f CredentialsFunc) Retrieve(ctx context.Context) (Credentials, error) { return f(ctx) }

// keySource is the client's credentials.Provider. The client serializes calls of its methods.
type keySource struct {
	cfg *Config

	current   Credentials // from Config.Credentials
	refreshAt time.Time

	chain  []credentials.Provider // the environment, the AWS files and the machine's role
	active credentials.Provider

	rejected atomic.Bool           // the server has refused the current keys
	failure  atomic.Pointer[error] // why the last refresh found no keys
}

func newKeySource(cfg *Config, transport http.RoundTripper) *keySource {
	return &keySource{cfg: cfg, chain: []credentials.Provider{
		&credentials.EnvAWS{}, &credentials.FileAWSCredentials{},
		&credentials.IAM{Client: &http.Client{Transport: transport, Timeout: cfg.RequestTimeout}},
	}}
}

func (k *keySource) IsExpired() bool {
	switch {
	case k.cfg.AccessKey != "":
		return false
	case k.cfg.Credentials != nil:
		return k.rejected.Load() || !time.Now().Before(k.refreshAt)
	}
	return k.active == nil || k.active.IsExpired()
}

func (k *keySource) Retrieve() (credentials.Value, error) {
	return k.RetrieveWithCredContext(&credentials.CredContext{})
}

func (k *keySource) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	c := Credentials{
		AccessKey: k.cfg.AccessKey, SecretKey: k.cfg.SecretKey, SessionToken: k.cfg.SessionToken,
	}
	if k.cfg.Credentials != nil {
		if err := k.refresh(callerContext(cc)); err != nil {
			return credentials.Value{}, err
		}
		c = k.current
	} else if c.AccessKey == "" {
		return k.fromChain(cc), nil
	}
	v := credentials.Value{
		AccessKeyID: c.AccessKey, SecretAccessKey: c.SecretKey, SessionToken: c.SessionToken,
		SignerType: credentials.SignatureV4,
	}
	if k.cfg.SignV2 {
		v.SignerType = credentials.SignatureV2
	}
	return v, nil
}

func (k *keySource) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, k.cfg.RequestTimeout)
	defer cancel()
	k.rejected.Store(false)
	c, err := k.cfg.Credentials.Retrieve(ctx)
	if err == nil && (c.AccessKey == "" || c.SecretKey == "") {
		err = errors.New("it returned an empty AccessKey or SecretKey")
	}
	now := time.Now()
	if err == nil {
		k.current, k.refreshAt = c, now.Add(refreshInterval)
		if !c.Expires.IsZero() {
			k.refreshAt = now.Add(c.Expires.Sub(now) / 2)
		}
		k.failure.Store(nil)
		return nil
	}
	err = fmt.Errorf("Config.Credentials failed: %w", err)
	k.failure.Store(&err)
	if k.current.AccessKey == "" || !k.current.Expires.IsZero() && now.After(k.current.Expires) {
		if errors.Is(err, fs.ErrNotExist) { // A missing key file is not a missing object.
			err = errors.New(err.Error())
		}
		return fmt.Errorf("%w: %w", ErrCredentials, err)
	}
	k.refreshAt = now.Add(refreshBackoff)
	return nil
}

// fromChain returns the first keys that it finds. Without any, requests are anonymous, which some
// servers accept, and the providers' errors are kept to explain a refusal.
func (k *keySource) fromChain(cc *credentials.CredContext) credentials.Value {
	errs := []error{errors.New("the request was anonymous, because the environment, " +
		"the AWS files and the machine's role gave no credentials")}
	for _, p := range k.chain {
		v, err := p.RetrieveWithCredContext(cc)
		if v.AccessKeyID != "" || v.SecretAccessKey != "" {
			k.active = p
			k.failure.Store(nil)
			return v
		}
		errs = append(errs, err)
	}
	k.active = nil
	k.failure.Store(new(errors.Join(errs...)))
	return credentials.Value{SignerType: credentials.SignatureAnonymous}
}
