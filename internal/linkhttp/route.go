package linkhttp

import (
	"context"
	"net/http"
	"slices"
)

// routeKey is the context key of the stops that a request has visited. They travel with it in
// originHeader, so a client can neither add nor remove one.
type routeKey struct{}

func routeOf(ctx context.Context) []string {
	route, _ := ctx.Value(routeKey{}).([]string)
	return route
}

// Visit returns a copy of r that has visited stop, which names one handler on one node. It returns
// nil if r has been there before, and is therefore going in a circle.
func Visit(r *http.Request, stop string) *http.Request {
	route := routeOf(r.Context())
	if slices.Contains(route, stop) {
		return nil
	}
	return r.WithContext(context.WithValue(r.Context(), routeKey{}, append(slices.Clip(route), stop)))
}
