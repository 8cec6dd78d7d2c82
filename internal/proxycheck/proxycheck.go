// Package proxycheck recognises HTTP requests that came through a proxy or from another machine.
//
// The checks rely on traces that a proxy leaves in a request. Some proxies leave none, so a request
// that passes is not authenticated.
package proxycheck

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
)

// proxyHeaders are the lower-case names of headers that proxies add. Each also stands for the names
// that continue it after a hyphen, as x-forwarded does for X-Forwarded-For.
var proxyHeaders = []string{
	"forwarded", "via", "cdn-loop", "x-forwarded", "x-real", "x-original", "x-originating-ip",
	"client-ip", "x-client-ip", "x-cluster-client-ip", "true-client-ip", "x-remote-addr", "x-remote-ip",
	"x-scheme", "x-url-scheme", "front-end-https", "x-nginx-proxy", "x-envoy", "x-varnish", "x-arr",
	"cf-connecting-ip", "cf-ray", "fastly-client-ip", "fly-client-ip", "x-azure-clientip", "tailscale",
}

// Direct returns an error that names the evidence if r appears to have come through a proxy.
func Direct(r *http.Request) error {
	for name := range r.Header {
		lower := strings.ReplaceAll(strings.ToLower(name), "_", "-")
		for _, known := range proxyHeaders {
			if rest, ok := strings.CutPrefix(lower, known); ok && (rest == "" || rest[0] == '-') {
				return fmt.Errorf("the request comes through a proxy (%s)", name)
			}
		}
	}

	// A bare proxy_pass in nginx adds no header and rewrites Host. The version is its only trace.
	if r.ProtoMajor == 1 && r.ProtoMinor == 0 {
		return fmt.Errorf("the request uses %s, as a proxy such as nginx does", r.Proto)
	}
	return nil
}

// Local is like Direct, and also requires that the client's address, the Host and any Origin
// are loopback.
func Local(r *http.Request) error {
	if !isLoopback(r.RemoteAddr) {
		return fmt.Errorf("the request comes from %s", r.RemoteAddr)
	}
	if !isLoopback(r.Host) {
		return fmt.Errorf("the request is for host %q", r.Host)
	}
	if origin := r.Header.Get("Origin"); origin != "" {
		if u, err := url.Parse(origin); err != nil || !isLoopback(u.Host) {
			return fmt.Errorf("the request comes from a page at %q", origin)
		}
	}

	return Direct(r)
}

// isLoopback reports whether an address or host name, with or without a port, is loopback.
func isLoopback(hostport string) bool {
	host := hostport
	if h, _, err := net.SplitHostPort(hostport); err == nil {
		host = h
	}
	host = strings.Trim(host, "[]")

	if addr, err := netip.ParseAddr(host); err == nil {
		return addr.Unmap().IsLoopback()
	}
	return host == "localhost" || strings.HasSuffix(host, ".localhost")
}
