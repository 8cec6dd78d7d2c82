package filestore

// Role returns "files", which identifies this component to nines.Run and the console.
func (*Proof) Role() string { return "files" }

// Role returns "storage", which identifies this component to nines.Run and the console.
func (*Store) Role() string { return "storage" }
