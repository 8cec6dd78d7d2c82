package s3store

import "path"

// String names the store on the console.
func (d *driver) String() string {
	return "S3 bucket " + path.Join(d.cfg.Bucket, d.cfg.Prefix) + " at " + d.cfg.Endpoint
}
