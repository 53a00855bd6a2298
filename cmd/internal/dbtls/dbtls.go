// Package dbtls refuses a database URL that would use plain text on the network without anyone
// having chosen that.
package dbtls

import (
	"errors"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// ErrNoMode quotes nothing from the URL, in which a mistyped password can look like a host.
var ErrNoMode = errors.New("the database is on another host and its URL has no sslmode, so traffic could be sent as plain text; " +
	"add sslmode=verify-full, or sslmode=disable if the network is trusted")

// Check returns ErrNoMode if a URL of any scheme leads to another machine and leaves sslmode at its
// default, "prefer". That mode silently falls back to plain text.
//
// Check opens no connection. It judges the settings as the driver resolves them, so it covers host
// lists, host parameters, PG* variables and service files. It leaves an invalid URL for the driver to report.
func Check(address string) error {
	_, rest, _ := strings.Cut(address, "://")
	cfg, err := pgconn.ParseConfig("postgres://" + rest)
	if err == nil && fallsBackToPlainText(cfg) && !choosesPrefer(rest) {
		return ErrNoMode
	}
	return nil
}

// fallsBackToPlainText reports whether the driver would try a remote host with TLS, and then without.
func fallsBackToPlainText(cfg *pgconn.Config) bool {
	tries := append([]*pgconn.FallbackConfig{{Host: cfg.Host, TLSConfig: cfg.TLSConfig}}, cfg.Fallbacks...)
	// All hosts have the same mode, and the tries of one host are adjacent.
	i := slices.IndexFunc(tries, func(try *pgconn.FallbackConfig) bool { return !isLocal(try.Host) })
	return i >= 0 && i+1 < len(tries) && tries[i].TLSConfig != nil && tries[i+1].TLSConfig == nil && tries[i+1].Host == tries[i].Host
}

// choosesPrefer tells an explicit "prefer" from the default, which the parsed settings cannot.
func choosesPrefer(address string) bool {
	_, query, _ := strings.Cut(address, "?")
	params, _ := url.ParseQuery(query) // the driver has accepted it
	return params.Get("sslmode") == "prefer" || os.Getenv("PGSSLMODE") == "prefer"
}

// isLocal resolves no names, because their addresses can change before the next connection.
func isLocal(host string) bool {
	network, _ := pgconn.NetworkAddress(host, 0)
	ip, _ := netip.ParseAddr(host) // a name yields the zero address
	return network == "unix" || ip.IsLoopback() || strings.EqualFold(host, "localhost")
}
