package s3store

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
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
	// Retrieve returns the current keys. A store makes one call at a time, in the background,
	// limited by Config.RequestTimeout. While a call hangs or after an error, it keeps using the
	// previous keys until they expire. The context has no values of a request, and ends with
	// Store.Close.
	Retrieve(ctx context.Context) (Credentials, error)
}

// CredentialsFunc adapts a function to CredentialsProvider.
type CredentialsFunc func(ctx context.Context) (Credentials, error)

// Retrieve calls f.
func (f CredentialsFunc) Retrieve(ctx context.Context) (Credentials, error) { return f(ctx) }

// defaultChain returns a function that tries the environment, the AWS files and the machine's role.
func (c *Config) defaultChain(transport http.RoundTripper) func(context.Context) (credentials.Value, error) {
	client := &http.Client{Transport: transport, Timeout: c.RequestTimeout}
	chain := []credentials.Provider{
		&credentials.EnvAWS{}, &credentials.FileAWSCredentials{},
		&credentials.IAM{Client: client, Endpoint: c.roleEndpoint},
	}
	return func(context.Context) (credentials.Value, error) {
		return fromChain(chain, &credentials.CredContext{Client: client})
	}
}

// value converts keys to the client's type.
func (c *Config) value(keys Credentials) credentials.Value {
	v := credentials.Value{
		AccessKeyID:     keys.AccessKey,
		SecretAccessKey: keys.SecretKey,
		SessionToken:    keys.SessionToken,
		Expiration:      keys.Expires,
		SignerType:      credentials.SignatureV4,
	}
	if c.SignV2 {
		v.SignerType = credentials.SignatureV2
	}
	return v
}

// fromProvider returns the keys of Config.Credentials.
func (c *Config) fromProvider(ctx context.Context) (credentials.Value, error) {
	keys, err := c.Credentials.Retrieve(ctx)
	if err == nil && (keys.AccessKey == "" || keys.SecretKey == "") {
		err = errors.New("it returned an empty AccessKey or SecretKey")
	}
	if err != nil {
		return credentials.Value{}, fmt.Errorf("Config.Credentials failed: %w", err)
	}
	return c.value(keys), nil
}

// fromChain returns the first keys that it finds. Without any, it returns anonymous access, which
// some servers accept, together with the providers' errors, which explain a refusal.
func fromChain(chain []credentials.Provider, cc *credentials.CredContext) (credentials.Value, error) {
	errs := []error{errors.New("the environment, the AWS files and the machine's role gave no " +
		"credentials, so requests are anonymous once any previous keys have expired")}
	for _, p := range chain {
		v, err := p.RetrieveWithCredContext(cc)
		if v.AccessKeyID != "" || v.SecretAccessKey != "" {
			return v, nil
		}
		errs = append(errs, err)
	}
	return credentials.Value{SignerType: credentials.SignatureAnonymous}, errors.Join(errs...)
}
