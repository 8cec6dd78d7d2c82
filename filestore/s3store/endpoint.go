package s3store

import (
	"net/url"
	"regexp"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// regionName matches a region. The client also takes other parts of a host name for one, such as
// "accelerate".
var regionName = regexp.MustCompile(`^(?:fips-)?([a-z]+(?:-[a-z]+)+-\d+)$`)

// regionOf returns the region that an endpoint of Amazon names, or "".
func regionOf(endpoint string) string {
	if m := regionName.FindStringSubmatch(s3utils.GetRegionFromURL(url.URL{Host: endpoint})); m != nil {
		return m[1]
	}
	return ""
}

// keepEndpoint makes client use a regional endpoint of Amazon as it is given. By default, the client
// replaces it with the dual-stack host from its own table of regions, or else that of us-east-1.
// Amazon's global endpoint does need the host of the bucket's region, and so do directory buckets
// that of their zone.
func keepEndpoint(client *minio.Client, bucket string) {
	endpoint := client.EndpointURL()
	if regionOf(endpoint.Host) == "" || strings.HasPrefix(endpoint.Host, "s3express") {
		return
	}
	client.SetS3EnableDualstack(strings.Contains(endpoint.Host, ".dualstack."))

	// This setting does nothing but replace the table. The client refuses it for a name with a dot.
	if !strings.Contains(bucket, ".") {
		client.SetS3TransferAccelerate(endpoint.Host)
	}
}
