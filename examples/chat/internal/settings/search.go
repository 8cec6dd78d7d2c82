package settings

import (
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"regexp"
)

// ElasticsearchSettings configures a search engine that has the API of Elasticsearch or OpenSearch.
type ElasticsearchSettings struct {
	EnableIndexing  bool
	EnableSearching bool `nines:"live"` // false: the index is kept up to date, but not used

	ConnectionURL         string `nines:"secret"` // "http://localhost:9200"; it may contain a password
	Username              string
	Password              string `nines:"secret"`
	CA                    string // PEM file; empty means the system's authorities
	ClientCert            string
	ClientKey             string
	SkipTLSVerification   bool
	RequestTimeoutSeconds int // of the indexing job, 30

	IndexPrefix string
	BatchSize   int // messages in one request, 1000; larger values count as 1000
}

// Unused keeps the section out of the configuration's hash while it is off. Earlier releases
// ignored it, so existing files may fill it in.
func (e ElasticsearchSettings) Unused() bool { return !e.EnableIndexing }

// TLS reads the certificate files.
func (e ElasticsearchSettings) TLS() (*tls.Config, error) {
	c, err := clientTLS(e.CA, e.ClientCert, e.ClientKey, e.SkipTLSVerification)
	if err != nil {
		return nil, fmt.Errorf("ElasticsearchSettings: %w", err)
	}
	return c, nil
}

var indexPrefix = regexp.MustCompile(`^([a-z0-9][a-z0-9._-]{0,199})?$`)

// Check returns the errors that keep an enabled engine from being used. Validate does not call it,
// because earlier releases ignored the section.
func (e ElasticsearchSettings) Check() error {
	if !e.EnableIndexing {
		return nil
	}

	var errs []error
	bad := func(setting, what, remedy string) {
		errs = append(errs, fmt.Errorf("%s %s: %s", setting, what, remedy))
	}

	if !isOrigin(e.ConnectionURL, true) {
		bad("ElasticsearchSettings.ConnectionURL", "is not a URL", `write it as "https://search.example.com:9200"`)
	}
	if !indexPrefix.MatchString(e.IndexPrefix) {
		bad("ElasticsearchSettings.IndexPrefix", quote(e.IndexPrefix)+" cannot begin the name of an index",
			`use lower-case letters, digits, dots, dashes and underscores, as in "staging-"`)
	}
	inRange(bad, "ElasticsearchSettings.RequestTimeoutSeconds", e.RequestTimeoutSeconds, 1, 86400)
	inRange(bad, "ElasticsearchSettings.BatchSize", e.BatchSize, 1, math.MaxInt32)
	return errors.Join(errs...)
}
