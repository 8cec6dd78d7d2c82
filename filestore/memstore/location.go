package memstore

// String names the store on the console.
func (*driver) String() string { return "memory of this process" }
