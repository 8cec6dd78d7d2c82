package s3store_test

import (
	"context"
	"encoding/pem"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/s3store"
	"github.com/nines-go/nines/internal/lab"
)

func TestCredentialsCallback(t *testing.T) {
	t.Parallel()
	cfg := config(t, lab.SharedS3(t))
	good := s3store.Credentials{AccessKey: cfg.AccessKey, SecretKey: cfg.SecretKey}
	sealed := errors.New("the vault is sealed")
	failure, calls, reject := sealed, 0, false
	cfg.AccessKey, cfg.SecretKey = "", ""
	cfg.Credentials = s3store.CredentialsFunc(func(context.Context) (s3store.Credentials, error) {
		calls++
		return good, failure
	})
	cfg.Transport = refusing(403, "InvalidAccessKeyId", func(*http.Request) bool { return reject })
	_, err := s3store.Open(t.Context(), cfg)
	require.ErrorIs(t, err, sealed)
	require.ErrorIs(t, err, s3store.ErrCredentials)

	failure, calls = nil, 0
	s := open(t, cfg)
	require.Equal(t, 1, calls)
	reject = true
	require.ErrorIs(t, s.Check(t.Context()), s3store.ErrCredentials)
	reject, failure = false, sealed
	write(t, s, "the previous keys are still used")
	require.Greater(t, calls, 1, "a rejection causes a refresh")
}

// The transport responds to every request itself, including those of the credential chain.
func TestBrokenRoleIsNamed(t *testing.T) {
	for _, name := range []string{"ACCESS_KEY_ID", "ACCESS_KEY", "SECRET_ACCESS_KEY", "SECRET_KEY"} {
		t.Setenv("AWS_"+name, "")
	}
	for _, name := range []string{"SHARED_CREDENTIALS_FILE", "CONFIG_FILE", "WEB_IDENTITY_TOKEN_FILE"} {
		t.Setenv("AWS_"+name, filepath.Join(t.TempDir(), name))
	}
	_, err := s3store.Open(t.Context(), s3store.Config{
		Endpoint: "127.0.0.1:1", Bucket: "bucket",
		Transport: refusing(403, "AccessDenied", func(*http.Request) bool { return true }),
	})
	require.ErrorIs(t, err, s3store.ErrCredentials)
	require.ErrorContains(t, err, "WEB_IDENTITY_TOKEN_FILE")
}

func TestCAFile(t *testing.T) {
	t.Parallel()
	cfg := config(t, lab.SharedS3(t))
	front := httptest.NewTLSServer(proxyTo(cfg))
	defer front.Close()
	cfg.Endpoint, cfg.NoTLS, cfg.MaxRetries = front.Listener.Addr().String(), false, 1
	_, err := s3store.Open(t.Context(), cfg)
	require.ErrorContains(t, err, "certificate")
	cfg.CAFile, cfg.MaxRetries = filepath.Join(t.TempDir(), "ca.pem"), 0
	require.NoError(t, os.WriteFile(cfg.CAFile, front.Certificate().Raw, 0o600))
	_, err = s3store.Open(t.Context(), cfg)
	require.ErrorContains(t, err, "PEM")
	text := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw}))
	require.NoError(t, os.WriteFile(cfg.CAFile, []byte("\ufeff"+strings.ReplaceAll(text, "\n", "\r\n")), 0o600))
	write(t, open(t, cfg), "k")
}

func proxyTo(cfg s3store.Config) http.Handler {
	return httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: cfg.Endpoint})
}

func TestConformanceSignedUploadIsBound(t *testing.T) {
	t.Parallel()
	onEachServer(t, func(t *testing.T, _ string, server *lab.S3Server) {
		cfg := config(t, server)
		front := httptest.NewServer(proxyTo(cfg))
		defer front.Close()
		cfg.PublicEndpoint, cfg.StorageClass = front.URL+"/", "STANDARD"
		s := open(t, cfg)
		opts := &filestore.SignOptions{Method: "PUT", ContentType: "image/png", Filename: "猫.png", Size: 1}
		link, err := s.SignedURL(t.Context(), "k", opts)
		require.NoError(t, err)
		require.True(t, strings.HasPrefix(link, front.URL+"/"), link)
		accepted := func(body, without string) bool {
			r, err := http.NewRequestWithContext(t.Context(), "PUT", link, strings.NewReader(body))
			require.NoError(t, err)
			r.Header = s3store.UploadHeader(cfg, opts)
			r.Header.Del(without)
			res, err := front.Client().Do(r)
			require.NoError(t, err)
			defer res.Body.Close()
			return res.StatusCode == http.StatusOK
		}
		require.True(t, accepted("k", ""))
		require.False(t, accepted("too long", ""))
		require.False(t, accepted("x", "Content-Type"))
		require.False(t, accepted("x", "X-Amz-Storage-Class"))
		requireIntact(t, s, "k")
		o, err := s.Stat(t.Context(), "k")
		require.NoError(t, err)
		require.Equal(t, []string{"image/png", "猫.png"}, []string{o.ContentType, o.Filename()})
	})
}
