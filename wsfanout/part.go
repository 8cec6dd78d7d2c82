package wsfanout

// Role returns "sockets", which identifies this component to nines.Run and the console.
func (*Hub) Role() string { return "sockets" }
