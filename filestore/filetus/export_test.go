package filetus

import "github.com/nines-go/nines/internal/stretch"

// Stretch keeps the requests of h from timing out.
func Stretch(h *Handler) { h.slack = stretch.Timeout }
