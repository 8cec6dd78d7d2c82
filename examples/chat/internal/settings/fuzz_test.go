package settings

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzTrustedProxy(f *testing.F) {
	for _, text := range []string{
		"10.0.0.1", "10.0.0.1/8", "2001:db8::/32", "fe80::1%eth0", "10.0.0.0/33",
		"::ffff:10.0.0.1", "::ffff:10.0.0.1/104", "::ffff:10.0.0.1/8",
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		p, err := parseProxy(text)
		if err != nil || p.Addr().Is4In6() && p.Bits() < 96 { // the latter is an IPv6 network
			return
		}
		host, _, _ := strings.Cut(text, "/")
		peer := netip.MustParseAddr(host).Unmap().WithZone("") // as the API sees a peer
		require.True(t, p.Contains(peer), "an entry trusts the address that it names")
	})
}
