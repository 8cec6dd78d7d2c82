package outbox

// Role returns "outbox", which identifies this component to nines.Run and the console.
func (*Outbox) Role() string { return "outbox" }
