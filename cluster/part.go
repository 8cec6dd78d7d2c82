package cluster

// Role returns "cluster", which identifies this component to nines.Run and the console.
func (*Node) Role() string { return "cluster" }
