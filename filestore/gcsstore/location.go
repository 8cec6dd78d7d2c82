package gcsstore

// String names the store on the console.
func (d *driver) String() string { return "Google Cloud Storage bucket " + d.bucket.BucketName() }
