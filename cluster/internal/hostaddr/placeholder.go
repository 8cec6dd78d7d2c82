package hostaddr

import "net/netip"

// Placeholders is the prefix that RFC 6666 reserves for discarding traffic, so a process that dials
// such an address reaches no host.
var Placeholders = netip.MustParsePrefix("100::/64")

// Placeholder returns the address of a process without a port, given 64 random bits.
func Placeholder(random [8]byte, port uint16) netip.AddrPort {
	ip := Placeholders.Addr().As16()
	copy(ip[8:], random[:])
	return netip.AddrPortFrom(netip.AddrFrom16(ip), port)
}

// IsPlaceholder reports whether addr, "IP:port", is a result of Placeholder.
func IsPlaceholder(addr string) bool {
	a, err := netip.ParseAddrPort(addr)
	return err == nil && Placeholders.Contains(a.Addr())
}
