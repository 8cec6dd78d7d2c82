package azurestore

import "strings"

// String names the store on the console.
func (d *driver) String() string {
	address, _, _ := strings.Cut(d.container.URL(), "?") // the query may hold a signature
	return "Azure container " + address
}
