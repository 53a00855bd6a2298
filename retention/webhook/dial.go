package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// ErrPrivate means that the host resolves to a blocked address. To deliver to a private network,
// add the host to Config.Allow.
var ErrPrivate = errors.New("webhook host resolves to an address that is not allowed")

// addressesMax limits the addresses tried per host.
const addressesMax = 4

func isLocalHost(host string) bool {
	addr, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || err == nil && addr.Unmap().IsLoopback()
}

// dial resolves the host once, checks that its addresses are allowed, and connects to one of them.
// Avoiding a second lookup prevents DNS rebinding.
func (s *Sender) dial(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	addrs, err := s.addresses(ctx, host, port)
	if err != nil {
		return nil, err
	}
	var errs []error
	for _, addr := range addrs {
		conn, err := s.cfg.Dial(ctx, network, net.JoinHostPort(addr.String(), port))
		if err == nil {
			return conn, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// CheckAddress resolves the URL's host and checks its addresses, without connecting. Each connection
// repeats the check.
func (s *Sender) CheckAddress(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, AttemptTimeout)
	defer cancel()
	port := "443"
	if s.url.Scheme == "http" {
		port = "80"
	}
	_, err := s.addresses(ctx, s.url.Hostname(), cmp.Or(s.url.Port(), port))
	return err
}

// addresses resolves and checks host. One blocked address rejects the host, because a mix of public
// and private addresses suggests an attack.
func (s *Sender) addresses(ctx context.Context, host, port string) ([]netip.Addr, error) {
	addrs, err := s.lookup(ctx, host)
	if err != nil {
		return nil, err
	}
	allowed := slices.ContainsFunc(s.cfg.Allow, func(entry string) bool {
		return strings.EqualFold(entry, host) || strings.EqualFold(entry, net.JoinHostPort(host, port))
	})
	for i, addr := range addrs {
		addr = addr.Unmap().WithZone("")
		addrs[i] = addr
		switch {
		case isLocalHost(host) && !addr.IsLoopback(): // localhost URLs may use plain HTTP, which must stay on this machine
			return nil, fmt.Errorf("%w: %s must resolve to a loopback address", ErrPrivate, host)
		case allowed || isPublic(addr):
		case s.cfg.Tenant:
			return nil, fmt.Errorf("%w: %s has a private address, and the operator has not listed it in tenant_webhook_allow_hosts", ErrPrivate, host)
		case !isLocalHost(host):
			return nil, fmt.Errorf("%w: %s has a private address and is not in webhook_allow_hosts", ErrPrivate, host)
		}
	}
	return addrs[:min(len(addrs), addressesMax)], nil
}

func (s *Sender) lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	if addr, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{addr}, nil
	}
	addrs, err := s.cfg.Resolve(ctx, "ip", host)
	if err != nil {
		return nil, fmt.Errorf("look up %s: %w", host, err)
	}
	if len(addrs) == 0 {
		return nil, fmt.Errorf("look up %s: no addresses found", host)
	}
	return slices.Clone(addrs), nil
}

// reserved lists blocked ranges that netip does not classify as private: special-purpose networks,
// address translation prefixes and cloud metadata services.
var reserved = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"), netip.MustParsePrefix("100.64.0.0/10"), // "this network" and carrier-grade NAT
	netip.MustParsePrefix("192.0.0.0/24"), netip.MustParsePrefix("192.0.2.0/24"), netip.MustParsePrefix("198.18.0.0/15"),
	netip.MustParsePrefix("198.51.100.0/24"), netip.MustParsePrefix("203.0.113.0/24"), netip.MustParsePrefix("240.0.0.0/4"),
	netip.MustParsePrefix("::/96"), netip.MustParsePrefix("64:ff9b::/96"), netip.MustParsePrefix("64:ff9b:1::/48"), // embedded IPv4 addresses
	netip.MustParsePrefix("100::/64"), netip.MustParsePrefix("2001::/32"), netip.MustParsePrefix("2001:db8::/32"),
	netip.MustParsePrefix("2002::/16"), netip.MustParsePrefix("fec0::/10"), netip.MustParsePrefix("::ffff:0:0:0/96"),
	netip.MustParsePrefix("168.63.129.16/32"), // Azure's platform endpoint
}

func isPublic(addr netip.Addr) bool {
	addr = addr.Unmap()
	return addr.IsGlobalUnicast() && !addr.IsPrivate() &&
		!slices.ContainsFunc(reserved, func(p netip.Prefix) bool { return p.Contains(addr) })
}
