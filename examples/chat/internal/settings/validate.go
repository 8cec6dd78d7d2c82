package settings

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nines-go/nines/cluster"
)

// drivers are the values of SqlSettings.DriverName, each with its database/sql driver in this
// program.
var drivers = []string{"postgres", "mysql", "sqlite"}

// Validate reports all invalid values together.
func (c *Config) Validate() error {
	var errs []error
	bad := func(setting, value, remedy string) {
		errs = append(errs, fmt.Errorf("%s %s: %s", setting, value, remedy))
	}

	c.validateService(bad)
	c.validateCluster(bad)
	c.validateStorage(bad)
	c.DirectorySettings.validate(bad)
	c.LdapSettings.validate(bad)
	c.LogSettings.validateFile(bad)

	if _, err := level(c.LogSettings.ConsoleLevel); err != nil {
		bad("LogSettings.ConsoleLevel", quote(c.LogSettings.ConsoleLevel)+" is not a level", "use DEBUG, INFO, WARN or ERROR")
	}

	if r := c.DataRetentionSettings; r.EnableMessageDeletion && r.MessageRetentionHours < 0 {
		bad("DataRetentionSettings.MessageRetentionHours", quote(strconv.Itoa(r.MessageRetentionHours))+" is negative",
			"use at least 1, or 0 to apply MessageRetentionDays")
	} else if r.EnableMessageDeletion && r.MessageRetentionHours == 0 && r.MessageRetentionDays < 1 {
		bad("DataRetentionSettings.MessageRetentionDays", quote(strconv.Itoa(r.MessageRetentionDays))+" is too small", "use at least 1, or turn EnableMessageDeletion off")
	}
	if _, err := time.Parse("15:04", c.DataRetentionSettings.DeletionJobStartTime); err != nil {
		bad("DataRetentionSettings.DeletionJobStartTime", quote(c.DataRetentionSettings.DeletionJobStartTime)+" is not a time of day", `write it as "02:00"`)
	}

	if _, err := time.Parse("15:04", c.MessageExportSettings.DailyRunTime); err != nil {
		bad("MessageExportSettings.DailyRunTime", quote(c.MessageExportSettings.DailyRunTime)+" is not a time of day", `write it as "01:00"`)
	}
	if m := c.MessageExportSettings; m.ExportFormat == "globalrelay" { // It would have exports sent by mail.
		errs = append(errs, m.CheckFormat())
	}

	return errors.Join(errs...)
}

// A reportFunc records an invalid setting, what is wrong with its value, and the remedy.
type reportFunc func(setting, value, remedy string)

func quote(v string) string { return strconv.Quote(v) }

func (c *Config) validateService(bad reportFunc) {
	s := c.ServiceSettings
	if _, port, err := net.SplitHostPort(s.ListenAddress); err != nil {
		bad("ServiceSettings.ListenAddress", quote(s.ListenAddress)+" is not an address", `write it as "host:port" or ":8065"`)
	} else if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
		bad("ServiceSettings.ListenAddress", quote(s.ListenAddress)+" has no port up to 65535", `write it as ":8065"`)
	}

	if s.SiteURL != "" && !isOrigin(s.SiteURL, true) {
		bad("ServiceSettings.SiteURL", quote(s.SiteURL)+" is not a URL", `write it as "https://chat.example.com"`)
	}
	for _, o := range s.AllowedOrigins {
		if !isOrigin(o, false) {
			bad("ServiceSettings.AllowedOrigins", quote(o)+" is not an origin", `write it as "https://chat.example.com", without a path`)
		}
	}
	for _, p := range s.TrustedProxies {
		if _, err := parseProxy(p); err != nil {
			bad("ServiceSettings.TrustedProxies", quote(p)+" is not an address or network", `write it as "10.0.0.1" or "10.0.0.0/24"`)
		}
	}

	for name, n := range map[string]int{"MaxRequests": s.MaxRequests, "ReadTimeout": s.ReadTimeout, "IdleTimeout": s.IdleTimeout} {
		if n < 1 {
			bad("ServiceSettings."+name, quote(strconv.Itoa(n))+" is too small", "use at least 1")
		}
	}
	if n := len(s.AdminToken); n > 0 && n < 16 {
		bad("ServiceSettings.AdminToken", fmt.Sprintf("has %d characters", n), "use at least 16 that nobody guesses, such as those of `chat keygen`")
	}
	if d := s.ConfigWatchInterval; d < 0 {
		bad("ServiceSettings.ConfigWatchInterval", quote(d.String())+" is negative", "use 0 to disable watching")
	}
	if s.MaxSockets < 0 {
		bad("ServiceSettings.MaxSockets", quote(strconv.Itoa(s.MaxSockets))+" is negative", "use 0 for the default")
	}
}

// isOrigin reports whether text is an HTTP or HTTPS URL with a host. It may have a path only if
// allowPath is set.
func isOrigin(text string, allowPath bool) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}

	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Host != "" && (allowPath || u.Path == "")
}

// parseProxy reads an address or a network. It unmaps IPv4 in IPv6 notation, as the API does with
// the addresses of peers.
func parseProxy(text string) (netip.Prefix, error) {
	if strings.Contains(text, "/") {
		p, err := netip.ParsePrefix(text)
		if p.Addr().Is4In6() && p.Bits() >= 96 {
			p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-96)
		}
		return p, err
	}
	addr, err := netip.ParseAddr(text)
	if err != nil {
		return netip.Prefix{}, err
	}
	addr = addr.Unmap()
	return netip.PrefixFrom(addr, addr.BitLen()), nil
}

func (c *Config) validateCluster(bad reportFunc) {
	s := c.ClusterSettings
	if !s.Enable {
		return
	}

	s.validateMembership(bad)
	if s.ClusterName == "" {
		bad("ClusterSettings.ClusterName", quote("")+" is empty", "give all servers of the cluster the same name, or set ClusterSettings.Enable to false for one server")
	}
	if s.GossipPort < 0 || s.GossipPort > 65535 {
		bad("ClusterSettings.GossipPort", quote(strconv.Itoa(s.GossipPort))+" is not a port", "use 8074 or another up to 65535; 0 takes a free one")
	}
	if s.NetworkInterface != "" {
		if _, err := net.InterfaceByName(s.NetworkInterface); err != nil {
			bad("ClusterSettings.NetworkInterface", quote(s.NetworkInterface)+" is not an interface of this host", "use a name that `ip addr` shows, or leave it empty")
		}
	}

	switch {
	case s.EnableGossipEncryption && len(s.EncryptionKeys) == 0:
		bad("ClusterSettings.EncryptionKeys", "[] is empty", "make a key with `chat keygen` and give the same one to all servers")
	case !s.EnableGossipEncryption && len(s.EncryptionKeys) > 0:
		bad("ClusterSettings.EnableGossipEncryption", "false contradicts EncryptionKeys", "set it to true, or remove the keys")
	}
	for i, key := range s.EncryptionKeys {
		if _, err := cluster.ParseKey(key); err != nil {
			bad(fmt.Sprintf("ClusterSettings.EncryptionKeys[%d]", i), keyFault(key), "make one with `chat keygen` and give the same one to all servers")
		}
	}
}

// keyFault describes what is wrong with a key without revealing it.
func keyFault(key string) string {
	if b, err := base64.StdEncoding.DecodeString(key); err == nil {
		return fmt.Sprintf("has %d bytes and not %d", len(b), cluster.KeySize)
	}
	return fmt.Sprintf("of %d characters is not base64", len(key))
}

func (c *Config) validateStorage(bad reportFunc) {
	s := c.SqlSettings
	if !slices.Contains(drivers, s.DriverName) {
		bad("SqlSettings.DriverName", quote(s.DriverName)+" is not known", "use postgres, mysql or sqlite")
	}
	if s.DataSource == "" {
		bad("SqlSettings.DataSource", quote("")+" is empty", "give the address of the master database")
	}

	for name, n := range map[string]int{"MaxIdleConns": s.MaxIdleConns, "MaxOpenConns": s.MaxOpenConns, "ConnMaxLifetimeMilliseconds": s.ConnMaxLifetimeMilliseconds,
		"ConnMaxIdleTimeMilliseconds": s.ConnMaxIdleTimeMilliseconds, "QueryTimeout": s.QueryTimeout} {
		if n < 0 {
			bad("SqlSettings."+name, quote(strconv.Itoa(n))+" is negative", "use 0 for the default")
		}
	}

	c.FileSettings.validate(bad)
}

// level parses the name of a log level. The empty name is INFO.
func level(name string) (slog.Level, error) {
	var l slog.Level
	err := l.UnmarshalText([]byte(cmp.Or(name, "INFO")))
	return l, err
}

// Cause returns the innermost error, without the operation and the path, which the caller names
// itself.
func Cause(err error) error {
	for {
		var path *fs.PathError
		var call *os.SyscallError
		var op *net.OpError
		switch {
		case errors.As(err, &path):
			err = path.Err
		case errors.As(err, &op):
			err = op.Err
		case errors.As(err, &call):
			err = call.Err
		default:
			return err
		}
	}
}

func (d *DirectorySettings) validate(bad reportFunc) {
	if n := d.SyncIntervalMinutes; n < 1 || n > 7*24*60 {
		bad("DirectorySettings.SyncIntervalMinutes", quote(strconv.Itoa(n))+" is out of bounds", "use 1 to 10080, such as 60")
	}
}
