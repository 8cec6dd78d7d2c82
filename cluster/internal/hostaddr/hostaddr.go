// Package hostaddr ranks a host's IP addresses by how likely other hosts are to reach them. It
// sends no traffic.
package hostaddr

import (
	"math"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

type address struct {
	iface string
	ip    net.IP
}

// List returns the addresses of the interfaces that are up, best first. Container and virtual
// machine bridges come last, IPv4 precedes IPv6, and within those groups the interface of the
// default route comes first. Routes are known on Linux only.
func List(ifaces []net.Interface) []net.IP {
	var all []address
	for _, i := range ifaces {
		addrs, _ := i.Addrs() // the interface may have been removed
		for _, a := range addrs {
			if n, ok := a.(*net.IPNet); ok && i.Flags&net.FlagUp != 0 {
				all = append(all, address{i.Name, n.IP})
			}
		}
	}

	routes4, _ := os.ReadFile("/proc/net/route")
	routes6, _ := os.ReadFile("/proc/net/ipv6_route")
	return rank(all, string(routes4), string(routes6))
}

// hostLocal matches interfaces that often have the same address on every host.
var hostLocal = regexp.MustCompile(
	`^(docker|br-[0-9a-f]{12}$|podman|cni|virbr|lx[cd]br|vboxnet|vmnet|kube-ipvs)`)

// rank sorts the addresses as List describes, given the texts of the two routing tables.
func rank(all []address, routes4, routes6 string) []net.IP {
	default4 := layout4.defaultInterface(routes4)
	default6 := layout6.defaultInterface(routes6)
	penalty := func(a address) int {
		n := 0
		preferred := default4
		if a.ip.To4() == nil {
			n = 2
			preferred = default6
		}
		switch {
		case a.iface == preferred:
			return n
		case hostLocal.MatchString(a.iface):
			return n + 4
		}
		return n + 1
	}

	slices.SortStableFunc(all, func(a, b address) int { return penalty(a) - penalty(b) })
	ips := make([]net.IP, len(all))
	for i, a := range all {
		ips[i] = a.ip
	}
	return ips
}

// layout gives the columns of a routing table in /proc, and the base of its metrics.
type layout struct{ iface, mask, metric, base int }

var (
	layout4 = layout{iface: 0, mask: 7, metric: 6, base: 10}
	layout6 = layout{iface: 9, mask: 1, metric: 5, base: 16}
)

// defaultInterface returns the interface of the default route with the lowest metric, or "".
func (l layout) defaultInterface(table string) (name string) {
	lowest := uint64(math.MaxUint64)
	for line := range strings.Lines(table) {
		f := strings.Fields(line)
		// Unreachable and blackhole routes are listed with the interface lo or *.
		if len(f) < 10 || strings.Trim(f[l.mask], "0") != "" || f[l.iface] == "lo" || f[l.iface] == "*" {
			continue
		}
		if metric, err := strconv.ParseUint(f[l.metric], l.base, 32); err == nil && metric < lowest {
			name = f[l.iface]
			lowest = metric
		}
	}
	return name
}
