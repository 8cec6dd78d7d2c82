package election

// Role returns "leader", which identifies this component to nines.Run and the console.
func (*Elector) Role() string { return "leader" }
