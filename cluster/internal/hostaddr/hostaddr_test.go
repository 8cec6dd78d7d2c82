package hostaddr

import (
	"fmt"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRank(t *testing.T) {
	route4 := func(iface, mask string, metric int) string {
		return fmt.Sprintf("%s\t00000000\t0100000A\t0003\t0\t0\t%d\t%s\t0\t0\t0\n", iface, metric, mask)
	}
	route6 := func(iface string, metric int) string {
		return fmt.Sprintf("%032d 00 %032d 00 %032d %08x 00000001 00000000 00000003 %8s\n", 0, 0, 0, metric, iface)
	}
	at := func(iface, ip string) address { return address{iface, net.ParseIP(ip)} }
	docker, eth0, eth1 := at("docker0", "172.17.0.1"), at("eth0", "10.0.0.2"), at("eth1", "10.1.0.2")
	six0, six1 := at("eth0", "fd00::2"), at("eth1", "fd01::2")
	const all = "00000000"
	for name, c := range map[string]struct {
		addrs            []address
		routes4, routes6 string
		want             address
	}{
		"default route":    {[]address{docker, eth0, eth1}, route4("eth1", all, 0), "", eth1},
		"lowest metric":    {[]address{eth0, eth1}, route4("eth0", all, 600) + route4("eth1", all, 90), "", eth1},
		"VPN half route":   {[]address{eth0, eth1}, route4("eth0", "00000080", 0) + route4("eth1", all, 9), "", eth1},
		"no routes":        {[]address{docker, six0, eth0, eth1}, "", "", eth0},
		"IPv6 only":        {[]address{docker, six0, six1}, "", route6("lo", 1) + route6("eth1", 1024), six1},
		"bridge as uplink": {[]address{eth0, docker}, route4("docker0", all, 0), "", docker},
	} {
		require.Equal(t, c.want.ip, rank(c.addrs, c.routes4, c.routes6)[0], name)
	}
}
