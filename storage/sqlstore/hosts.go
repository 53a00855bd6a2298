package sqlstore

import (
	"context"
	"net"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"
)

// multiHost reports whether a URL names several hosts. Counting Fallbacks is not enough, because it
// also lists the same host with other TLS modes.
func multiHost(cfg *pgconn.Config) bool {
	return slices.ContainsFunc(cfg.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.Host != cfg.Host || f.Port != cfg.Port })
}

// preferHost moves one host:port to the front, so that new connections do not first time out on an
// unresponsive host.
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

// trackHost reports the host:port that a connection attempt dialed last, as the
// URL names it. pgconn resolves all names before it dials.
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
