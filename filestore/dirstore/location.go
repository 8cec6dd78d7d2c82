package dirstore

// String names the store on the console.
func (d *driver) String() string { return "directory " + d.cfg.Dir }
