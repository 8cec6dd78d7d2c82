package config

// Role returns "configuration", which identifies this component to nines.Run and the console.
func (*Store[T]) Role() string { return "configuration" }
