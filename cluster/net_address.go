package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"

	"github.com/nines-go/nines/cluster/internal/hostaddr"
)

// advertised is the address at which this node's peers are to reach it.
type advertised struct {
	Host string // the configured or detected host: an IP address or a name
	IP   net.IP // the address that Host resolves to
	Port int
	From string // the setting that selected the address, for the log
	Warn string // the reason why the address is probably wrong, if any
}

func (a advertised) String() string { return net.JoinHostPort(a.IP.String(), strconv.Itoa(a.Port)) }

// chooseAddress selects the address to advertise, in the order that Config documents. bound is the
// listener's address.
func chooseAddress(ctx context.Context, c *Config, bound *net.TCPAddr) (advertised, error) {
	if c.AdvertiseAddr != "" {
		host, port, _ := splitAddr(c.AdvertiseAddr)
		if port <= 0 {
			port = bound.Port
		}
		return resolveAdvertised(ctx, advertised{Host: host, Port: port, From: "AdvertiseAddr"})
	}
	if c.OverrideHostname != "" {
		return resolveAdvertised(ctx, advertised{Host: c.OverrideHostname, Port: bound.Port, From: "OverrideHostname"})
	}

	if bound.IP != nil && !bound.IP.IsUnspecified() {
		return advertised{Host: bound.IP.String(), IP: bound.IP, Port: bound.Port, From: "BindAddr"}, nil
	}
	if len(c.AdvertiseCIDRs) > 0 {
		ip, err := networkIP(c.NetworkInterface, c.AdvertiseCIDRs)
		return advertised{Host: ip.String(), IP: ip, Port: bound.Port, From: "AdvertiseCIDRs"}, err
	}

	if !c.UseHostname {
		ip, err := interfaceIP(c.NetworkInterface)
		if err != nil {
			return advertised{}, err
		}
		if ip != nil {
			return advertised{Host: ip.String(), IP: ip, Port: bound.Port, From: "NetworkInterface"}, nil
		}
	}

	if name, err := os.Hostname(); err == nil {
		if a, err := resolveAdvertised(ctx, advertised{Host: name, Port: bound.Port, From: "hostname"}); err == nil && !a.IP.IsLoopback() {
			return a, nil
		}
	}

	return advertised{
		Host: "127.0.0.1",
		IP:   net.IPv4(127, 0, 0, 1),
		Port: bound.Port,
		From: "loopback",
		Warn: "no address but loopback was found: other hosts cannot reach this node; set AdvertiseAddr",
	}, nil
}

func resolveAdvertised(ctx context.Context, a advertised) (advertised, error) {
	ip, err := resolveIP(ctx, net.DefaultResolver, a.Host)
	if err != nil {
		return a, fmt.Errorf("cluster: %s %q does not resolve to an address: %w; use an IP address or a name that the other nodes resolve too", a.From, a.Host, err)
	}
	a.IP = ip
	return a, nil
}

// resolveIP returns one address of host. It prefers IPv4, because a peer may lack IPv6
// connectivity.
func resolveIP(ctx context.Context, r *net.Resolver, host string) (net.IP, error) {
	if ip := net.ParseIP(host); ip != nil {
		return ip, nil
	}

	addrs, err := r.LookupIPAddr(ctx, host)
	if err != nil {
		return nil, err
	}

	for _, a := range addrs {
		if a.IP.To4() != nil {
			return a.IP, nil
		}
	}
	if len(addrs) == 0 {
		return nil, errors.New("no addresses")
	}
	return addrs[0].IP, nil
}

// hostAddresses returns the addresses of the named interface, or of all interfaces, best first.
func hostAddresses(name string) ([]net.IP, error) {
	if name == "" {
		all, _ := net.Interfaces() // callers handle an empty list
		return hostaddr.List(all), nil
	}

	i, err := net.InterfaceByName(name)
	if err != nil {
		return nil, fmt.Errorf("cluster: NetworkInterface %q: %w; use a name that `ip link` shows", name, err)
	}
	return hostaddr.List([]net.Interface{*i}), nil
}

// interfaceIP returns the best address that other hosts could reach. If there is none, it returns
// an error for a named interface and nil otherwise.
func interfaceIP(name string) (net.IP, error) {
	ips, err := hostAddresses(name)
	for _, ip := range ips {
		if ip.IsGlobalUnicast() {
			return ip, nil
		}
	}

	if err == nil && name != "" {
		err = fmt.Errorf("cluster: NetworkInterface %q has no address that other hosts could reach; name another one or set AdvertiseAddr", name)
	}
	return nil, err
}

// networkIP returns the host's address in the first network that contains one.
func networkIP(name string, cidrs []string) (net.IP, error) {
	ips, err := hostAddresses(name)
	if err != nil {
		return nil, err
	}

	for _, cidr := range cidrs {
		_, network, _ := net.ParseCIDR(cidr) // validated by New
		for _, ip := range ips {
			// A catch-all such as 0.0.0.0/0 must not select loopback.
			if network.Contains(ip) && (ip.IsGlobalUnicast() || network.IP.IsLoopback()) {
				return ip, nil
			}
		}
	}

	return nil, fmt.Errorf("cluster: AdvertiseCIDRs %q contain none of this host's addresses %v; "+
		"add the network that the nodes share, or set AdvertiseAddr", cidrs, ips)
}
