// Package defaults completes the options that a wrapper passes directly to a driver.
package defaults

import (
	"path"
	"time"

	"github.com/nines-go/nines/filestore"
)

// Sign returns opts, or the options of a download link for key if opts is nil.
func Sign(key string, opts *filestore.SignOptions) *filestore.SignOptions {
	if opts != nil {
		return opts
	}
	return &filestore.SignOptions{TTL: 6 * time.Hour, Method: "GET", Filename: path.Base(key)}
}
