package datasource

import (
	"cmp"
	"net"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/nines-go/nines/internal/dialect"
)

// The functions in this file read a DSN as its driver would. They do not use parse, which gives up
// and hides the rest wherever a driver might misread a password.

var (
	firstPair    = regexp.MustCompile(`^\s*\w+\s*=`)                         // PostgreSQL's key=value form
	mysqlNetwork = regexp.MustCompile(`(?s)^(?:.*@)?(tcp|unix)\(([^)]*)\)?`) // after the last @

	pgxRegistered = regexp.MustCompile(`^registeredConnConfig\d+$`) // from stdlib.RegisterConnConfig

	// A MySQL login whose password starts with two slashes looks like a URL with the user as its
	// scheme. These two expressions distinguish them.
	mysqlLoginEnd = regexp.MustCompile(`@([\w-]+\(|/)`)
	serverScheme  = regexp.MustCompile(`^(mysql|mariadb|postgres|postgresql)(\+|$)`)
)

// Mismatch returns why dsn is not a data source of the dialect d, with a remedy, or "" if it may be
// one. The text continues a sentence whose subject is the data source, and does not quote it.
func Mismatch(d dialect.Dialect, dsn string) string {
	scheme, _, isURL := strings.Cut(dsn, "://")
	isURL = isURL && !strings.ContainsAny(scheme, " =@/?:")
	postgres := isURL && (scheme == "postgres" || scheme == "postgresql")

	// A password can contain the syntax of any other form, so the start of the text decides.
	pairs := firstPair.MatchString(dsn)
	otherForm := !pairs && !postgres // It is neither of the forms of PostgreSQL.
	mysql := (otherForm && mysqlNetwork.MatchString(dsn)) || (isURL && scheme == "mysql")

	switch d {
	case dialect.Postgres:
		switch {
		case mysql:
			return "is for MySQL: use host=… user=… dbname=…, or postgres://…, or DriverName mysql"
		case strings.HasPrefix(dsn, "file:") || (otherForm && strings.Contains(dsn, ":memory:")):
			return "is for SQLite: use host=… user=… dbname=…, or postgres://…, or DriverName sqlite"
		case isURL && !postgres:
			return "has a scheme other than postgres://: correct it"
		case postgres:
			if _, err := url.Parse(withoutHosts(dsn)); err != nil {
				return "is not a URL: check the host and port; in a user or password write % as %25, @ as %40, " +
					"/ as %2F, ? as %3F, # as %23 and a space as %20"
			}
		case !strings.Contains(dsn, "=") && !pgxRegistered.MatchString(dsn):
			return "is neither key=value pairs nor a URL: use host=… user=… dbname=…, or postgres://…"
		}
	case dialect.MySQL:
		switch {
		case isURL && (serverScheme.MatchString(scheme) || !mysqlLoginEnd.MatchString(dsn)):
			return "is a URL: the MySQL driver wants user:password@tcp(host:3306)/database"
		case !mysql && strings.Contains(dsn, "host=") && strings.Contains(dsn, " "):
			return "is for PostgreSQL: use user:password@tcp(host:3306)/database, or DriverName postgres"
		case strings.HasPrefix(dsn, "file:"):
			return "is for SQLite: use user:password@tcp(host:3306)/database, or DriverName sqlite"
		}
	case dialect.SQLite:
		switch {
		case isURL && scheme != "file":
			return "is a URL of a server: use a file name or file:…, or the DriverName of that server"
		case mysql:
			return "is for MySQL: use a file name or file:…, or DriverName mysql"
		case strings.Contains(dsn, "host=") && strings.Contains(dsn, " "):
			return "is for PostgreSQL: use a file name or file:…, or DriverName postgres"
		}
	}
	return ""
}

// withoutHosts replaces the list of hosts that a PostgreSQL URL may have with a placeholder, so
// that url.Parse accepts it.
func withoutHosts(dsn string) string {
	scheme, rest, _ := strings.Cut(dsn, "://")
	end := strings.IndexAny(rest, "/?")
	if end < 0 {
		end = len(rest)
	}

	authority := rest[:end]
	at := strings.LastIndexByte(authority, '@')
	if hosts := authority[at+1:]; strings.Contains(hosts, ",") {
		authority = authority[:at+1] + "host"
	}
	return scheme + "://" + authority + rest[end:]
}

// Endpoint returns "host port database" for the server that dsn names, so that two spellings of one
// data source compare equal. It returns dsn itself, with any password, if that does not name
// exactly one server.
func Endpoint(d dialect.Dialect, dsn string) string {
	database := ""
	port := "5432"
	switch {
	case d == dialect.MySQL:
		port = "3306"
		if i := strings.LastIndex(dsn, ")/"); i >= 0 {
			database, _, _ = strings.Cut(dsn[i+2:], "?")
		}
	case d != dialect.Postgres:
		return dsn
	case strings.Contains(dsn, "://") && !firstPair.MatchString(dsn):
		u, err := url.Parse(withoutHosts(dsn))
		if err != nil {
			return dsn
		}
		database = cmp.Or(u.Query().Get("dbname"), u.Query().Get("database"), strings.TrimPrefix(u.Path, "/"))
	default:
		values := keyValues(dsn)
		database = cmp.Or(values["dbname"], values["database"])
	}

	hosts := Hosts(dsn)
	if len(hosts) != 1 || strings.Contains(dsn, "hostaddr=") || strings.Contains(dsn, "service=") {
		return dsn
	}

	host, p, err := net.SplitHostPort(hosts[0])
	if err != nil {
		host = hosts[0]
		p = port
	}
	return strings.ToLower(host) + " " + p + " " + database
}

// BinaryParameters reports whether dsn turns on lib/pq's option binary_parameters. lib/pq 1.10
// takes only "yes" for that, and 1.12 also takes "on" and what strconv.ParseBool does.
func BinaryParameters(dsn string) bool {
	const option = "binary_parameters"
	var value string
	if !strings.HasPrefix(dsn, "postgres://") && !strings.HasPrefix(dsn, "postgresql://") {
		value = keyValues(dsn)[option]
	} else if u, err := url.Parse(withoutHosts(dsn)); err == nil {
		value = u.Query().Get(option)
	}

	on, _ := strconv.ParseBool(value)
	return on || value == "yes" || value == "on"
}

// Hosts returns the host or host:port of each server that dsn names, if it names any.
func Hosts(dsn string) []string {
	if strings.HasPrefix(dsn, "postgres://") || strings.HasPrefix(dsn, "postgresql://") {
		_, rest, _ := strings.Cut(dsn, "://")
		if i := strings.IndexAny(rest, "/?"); i >= 0 {
			rest = rest[:i]
		}
		if i := strings.LastIndexByte(rest, '@'); i >= 0 {
			rest = rest[i+1:]
		}

		hosts := strings.Split(rest, ",")
		u, err := url.Parse(withoutHosts(dsn))
		if err != nil {
			return hosts
		}
		if host := u.Query().Get("host"); host != "" {
			hosts = withPorts(strings.Split(host, ","), u.Port())
		}
		return withPorts(hosts, u.Query().Get("port"))
	}

	if m := mysqlNetwork.FindStringSubmatch(dsn); m != nil && !firstPair.MatchString(dsn) {
		if m[1] != "tcp" {
			return nil
		}
		return []string{m[2]}
	}

	values := keyValues(dsn)
	if values["host"] == "" {
		return nil
	}
	return withPorts(strings.Split(values["host"], ","), values["port"])
}

// withPorts sets the ports of hosts from a list that has one port for each host, or one for all.
func withPorts(hosts []string, list string) []string {
	ports := strings.Split(list, ",")
	for i, host := range hosts {
		if port := ports[min(i, len(ports)-1)]; port != "" {
			if name, _, err := net.SplitHostPort(host); err == nil {
				host = name
			}
			hosts[i] = net.JoinHostPort(strings.Trim(host, "[]"), port)
		}
	}
	return hosts
}

// keyValues parses PostgreSQL's key=value form. It stops at text that has no key.
func keyValues(dsn string) map[string]string {
	const space = " \t\n\v\f\r"
	m := map[string]string{}
	for rest := strings.TrimSpace(dsn); rest != ""; rest = strings.TrimSpace(rest) {
		key, after, ok := strings.Cut(rest, "=")
		if !ok {
			return m
		}

		after = strings.TrimLeft(after, space)
		var b strings.Builder
		i := 0
		quoted := strings.HasPrefix(after, "'")
		if quoted {
			i = 1
		}
		for ; i < len(after); i++ {
			c := after[i]
			if c == '\\' && i+1 < len(after) {
				i++
				b.WriteByte(after[i])
				continue
			}
			if quoted && c == '\'' {
				i++
				break
			}
			if !quoted && strings.IndexByte(space, c) >= 0 {
				break
			}
			b.WriteByte(c)
		}

		m[strings.ToLower(strings.TrimSpace(key))] = b.String()
		rest = after[min(i, len(after)):]
	}
	return m
}
