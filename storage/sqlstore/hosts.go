package sqlstore

import (
	"context"
	"net"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"
)

// multiHost reports whether the database URL names several hosts. Counting cfg.Fallbacks is not
// enough, because that list also repeats a host for each TLS mode.
func multiHost(cfg *pgconn.Config) bool {
	return slices.ContainsFunc(cfg.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.Host != cfg.Host || f.Port != cfg.Port })
}

// preferHost moves a host:port that is known to work to the front of the host list, so that new
// connections do not first time out on an unresponsive host.
func preferHost(cfg *pgconn.Config, address string) {
	hosts := append([]*pgconn.FallbackConfig{{Host: cfg.Host, Port: cfg.Port, TLSConfig: cfg.TLSConfig}}, cfg.Fallbacks...)
	i := slices.IndexFunc(hosts, func(h *pgconn.FallbackConfig) bool {
		return net.JoinHostPort(h.Host, strconv.Itoa(int(h.Port))) == address
	})
	if i > 0 {
		cfg.Host, cfg.Port, cfg.TLSConfig = hosts[i].Host, hosts[i].Port, hosts[i].TLSConfig
		cfg.Fallbacks = slices.Concat(hosts[i+1:], hosts[:i])
	}
}

// trackHost hooks into cfg so that the returned pointer holds the host:port that was dialed last.
// pgconn resolves all host names first and dials IP addresses, so the hooks map each address back
// to its name in the URL.
func trackHost(cfg *pgconn.Config) *atomic.Pointer[string] {
	var last atomic.Pointer[string]
	names := map[string]string{}
	lookup, dial := cfg.LookupFunc, cfg.DialFunc
	cfg.LookupFunc = func(ctx context.Context, host string) ([]string, error) {
		ips, err := lookup(ctx, host)
		for _, ip := range ips {
			names[ip] = host
		}
		return ips, err
	}
	cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if ip, port, err := net.SplitHostPort(address); err == nil {
			last.Store(new(net.JoinHostPort(names[ip], port)))
		}
		return dial(ctx, network, address)
	}
	return &last
}
