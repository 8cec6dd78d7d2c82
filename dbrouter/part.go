package dbrouter

// Role returns "database", which identifies this component to nines.Run and the console.
func (*Router) Role() string { return "database" }
