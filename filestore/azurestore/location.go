package azurestore

// String names the store on the console.
func (d *driver) String() string { return "Azure container " + d.container.URL() }
