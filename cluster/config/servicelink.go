package config

import (
	"regexp"
	"strings"
)

const (
	linkIP  = `(?:\d+\.\d+\.\d+\.\d+|\[?[0-9a-f]*:[0-9a-f:]+\]?)`
	linkURL = `(?:tcp|udp|sctp)://` + linkIP + `:\d+`
)

// serviceLink matches NAME=value for the variables that Kubernetes gives a pod for each Service in
// its namespace. The submatch is the name of the Service.
var serviceLink = regexp.MustCompile(`^(\w+?)_(?:` +
	`SERVICE_HOST=` + linkIP + `|SERVICE_PORT(?:_\w+)?=\d+|PORT=` + linkURL +
	`|PORT_\d+_(?:TCP|UDP|SCTP)(?:=` + linkURL + `|_PROTO=[a-z]+|_PORT=\d+|_ADDR=` + linkIP + `))$`)

func isServiceLink(name, value string) bool { return serviceLink.MatchString(name + "=" + value) }

// hasService reports whether a variable that looks like a service link repeats the address in
// another variable of its Service. If so, Kubernetes set it and the user did not.
func hasService(vars map[string]string, name string) bool {
	prefix := serviceLink.FindStringSubmatch(name + "=" + vars[name])[1] + "_PORT_"
	for other, value := range vars {
		if other != name && value == vars[name] && strings.HasPrefix(other, prefix) && isServiceLink(other, value) {
			return true
		}
	}
	return false
}
