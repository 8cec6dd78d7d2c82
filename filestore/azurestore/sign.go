package azurestore

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"sync/atomic"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/sas"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/service"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/defaults"
	"github.com/nines-go/nines/filestore/internal/media"
)

// SignedURL returns a link with a shared access signature for one blob.
func (d *driver) SignedURL(ctx context.Context, key string, opts *filestore.SignOptions) (_ string, err error) {
	opts = defaults.Sign(key, opts)

	v := sas.BlobSignatureValues{BlobName: blobName(key), ExpiryTime: time.Now().UTC().Add(opts.TTL)}
	if opts.Method == http.MethodPut {
		if opts.Size > 0 || opts.ContentType != "" || opts.Filename != path.Base(key) {
			return "", fmt.Errorf("%w: Azure cannot enforce the Size, ContentType or Filename of an "+
				"upload link: leave them out, and check the object afterwards", errors.ErrUnsupported)
		}
		v.Permissions = "cw"
	} else {
		v.Permissions = "r"
		if v.ContentType, v.ContentDisposition, err = media.Link(ctx, d, key, opts); err != nil {
			return "", err
		}
	}

	query, err := d.signer.sign(ctx, v)
	if err != nil {
		return "", err
	}

	link, err := url.Parse(d.container.URL())
	if err != nil {
		return "", err
	}
	link.Path += "/" + v.BlobName
	link.RawQuery = query.Encode()
	return link.String(), nil
}

const (
	// clockSkew is how far Azure's clock may be from ours.
	clockSkew = 15 * time.Minute
	// maxDelegation is how far ahead a user delegation key can expire.
	maxDelegation = 7*24*time.Hour - clockSkew
)

// signer signs with the account key, or else with a user delegation key that it fetches and reuses.
type signer struct {
	container  string
	delegator  *service.Client              // nil if the store has the account key
	accountKey *service.SharedKeyCredential // nil if the store signs in with tokens
	delegation atomic.Pointer[delegation]
}

// delegation is a user delegation key and the time when it expires.
type delegation struct {
	key    *service.UserDelegationCredential
	expiry time.Time
}

// newDelegator returns the client that fetches user delegation keys. The SDK signs for the account
// that begins the host name of that client, which is wrong for a custom domain or an IP address. The
// client therefore has a made-up name, and sends its requests to the endpoint's host.
func newDelegator(endpoint string, cfg *Config, opts service.ClientOptions) (*service.Client, error) {
	u, err := url.Parse(endpoint)
	if err != nil {
		return nil, err
	}
	opts.PerCallPolicies = []policy.Policy{sendTo(u.Host)}
	u.Host = cfg.Account + ".invalid"
	return service.NewClient(u.String(), cfg.Credential, &opts)
}

// sendTo is a policy that replaces the host of a request.
type sendTo string

func (host sendTo) Do(r *policy.Request) (*http.Response, error) {
	r.Raw().URL.Host = string(host)
	r.Raw().Host = string(host)
	return r.Next()
}

// sign returns the query of a link. With a user delegation key, it may shorten the link's lifetime.
func (s *signer) sign(ctx context.Context, v sas.BlobSignatureValues) (sas.QueryParameters, error) {
	v.ContainerName = s.container
	if s.accountKey != nil {
		return v.SignWithSharedKey(s.accountKey)
	}

	// A link ends with its key. The key lasts an hour longer, so that later links can use it.
	now := time.Now().UTC()
	ttl := min(v.ExpiryTime.Sub(now), maxDelegation-time.Hour)
	v.ExpiryTime = now.Add(ttl)

	d := s.delegation.Load()
	if d == nil || d.expiry.Before(v.ExpiryTime) {
		d = &delegation{expiry: v.ExpiryTime.Add(time.Hour)}
		var err error
		d.key, err = s.delegator.GetUserDelegationCredential(ctx, service.KeyInfo{
			Start:  new(now.Add(-clockSkew).Format(sas.TimeFormat)),
			Expiry: new(d.expiry.Format(sas.TimeFormat)),
		}, nil)
		if err != nil {
			return sas.QueryParameters{}, fmt.Errorf("get a user delegation key, which needs the role "+
				"Storage Blob Delegator on the account: %w", translate(ctx, err))
		}
		s.delegation.Store(d)
	}

	return v.SignWithUserDelegation(d.key)
}
