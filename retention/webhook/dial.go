package webhook

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// ErrPrivate is that a name leads to where messages must not go. Allow the host by
// its name if that is meant.
var ErrPrivate = errors.New("webhook host resolves to an address that is not allowed")

// addressesMax bounds how many addresses of one name are tried.
const addressesMax = 4

// isLocalHost reports whether a URL's host is this machine by its very name.
func isLocalHost(host string) bool {
	addr, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || err == nil && addr.Unmap().IsLoopback()
}

// dial connects to an address that was checked: looked up once, so that no second
// answer takes the place of the first.
func (s *Sender) dial(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	addrs, err := s.addresses(ctx, host)
	if err != nil {
		return nil, err
	}
	dialer := net.Dialer{Timeout: TryMax / 2, KeepAlive: 30 * time.Second}
	var errs []error
	for _, addr := range addrs {
		conn, err := dialer.DialContext(ctx, network, net.JoinHostPort(addr.String(), port))
		if err == nil {
			return conn, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// addresses are where a host may be reached. One that is not allowed refuses all:
// a name with both kinds is a trick.
func (s *Sender) addresses(ctx context.Context, host string) ([]netip.Addr, error) {
	addrs, err := s.lookup(ctx, host)
	if err != nil {
		return nil, err
	}
	allowed := slices.ContainsFunc(s.cfg.Allow, func(name string) bool { return strings.EqualFold(name, host) })
	for i, addr := range addrs {
		addr = addr.Unmap().WithZone("")
		addrs[i] = addr
		switch {
		case isLocalHost(host) && !addr.IsLoopback(): // http is for this machine alone
			return nil, fmt.Errorf("%w: %s must resolve to a loopback address", ErrPrivate, host)
		case !isLocalHost(host) && !allowed && !isPublic(addr):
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

// reserved are ranges that are nobody's on the open Internet, lead through a
// translation to others, or to what a cloud tells its machines, and that netip does
// not name.
var reserved = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"), netip.MustParsePrefix("100.64.0.0/10"), // this network; carriers' own
	netip.MustParsePrefix("192.0.0.0/24"), netip.MustParsePrefix("192.0.2.0/24"), netip.MustParsePrefix("198.18.0.0/15"),
	netip.MustParsePrefix("198.51.100.0/24"), netip.MustParsePrefix("203.0.113.0/24"), netip.MustParsePrefix("240.0.0.0/4"),
	netip.MustParsePrefix("::/96"), netip.MustParsePrefix("64:ff9b::/96"), netip.MustParsePrefix("64:ff9b:1::/48"), // IPv4 within
	netip.MustParsePrefix("100::/64"), netip.MustParsePrefix("2001::/32"), netip.MustParsePrefix("2001:db8::/32"),
	netip.MustParsePrefix("2002::/16"), netip.MustParsePrefix("fec0::/10"), netip.MustParsePrefix("::ffff:0:0:0/96"),
	netip.MustParsePrefix("168.63.129.16/32"), // Azure's, of all of its networks
}

// isPublic reports whether an address is one of the open Internet.
func isPublic(addr netip.Addr) bool {
	addr = addr.Unmap()
	return addr.IsGlobalUnicast() && !addr.IsPrivate() &&
		!slices.ContainsFunc(reserved, func(p netip.Prefix) bool { return p.Contains(addr) })
}
