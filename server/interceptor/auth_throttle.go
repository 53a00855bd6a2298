package interceptor

import (
	"hash/maphash"
	"net/netip"
	"sync/atomic"
	"time"
)

const (
	// FailuresPerMinute is the default limit on invalid API keys from one address.
	FailuresPerMinute = 100
	throttleWindow    = time.Minute
	// throttleSlots is the number of counters in a Throttle (64 KiB in all). Addresses that hash to
	// the same counter share a limit. That is harmless: valid keys are never throttled, and an
	// invalid key only gets a different error.
	throttleSlots = 8192
	// networkBits is the IPv6 prefix that counts as one address, since a client usually controls a
	// whole /64.
	networkBits = 64
)

// Throttle counts authentication failures by client address in a fixed-size table. It is safe for
// concurrent use.
type Throttle struct {
	max     uint32
	seed    maphash.Seed // random, so clients cannot predict collisions
	slots   [throttleSlots]atomic.Uint64
	refused atomic.Int64
}

// NewThrottle allows perMinute failures per address. The default is FailuresPerMinute.
func NewThrottle(perMinute int) *Throttle {
	if perMinute <= 0 || perMinute > 1<<31 {
		perMinute = FailuresPerMinute
	}
	return &Throttle{max: uint32(perMinute), seed: maphash.MakeSeed()}
}

// Failed counts a failure and reports whether the peer is still within its limit. peer is an IP
// address with an optional port. Peers that cannot be parsed share one count.
func (t *Throttle) Failed(peer string, now time.Time) bool {
	slot, minute := t.slot(peer), minuteOf(now)
	for {
		old := slot.Load()
		count := uint32(1)
		if uint32(old>>32) == minute {
			count = uint32(old) + 1 //nolint:gosec // the low 32 bits hold the count
		}
		if count > t.max {
			t.refused.Add(1)
			return false
		}
		if slot.CompareAndSwap(old, uint64(minute)<<32|uint64(count)) {
			return true
		}
	}
}

// Spent reports whether the peer has reached its limit for the current minute.
func (t *Throttle) Spent(peer string, now time.Time) bool {
	count := t.slot(peer).Load()
	return uint32(count>>32) == minuteOf(now) && uint32(count) >= t.max //nolint:gosec // the low 32 bits hold the count
}

func (t *Throttle) slot(peer string) *atomic.Uint64 {
	return &t.slots[maphash.Comparable(t.seed, peerAddress(peer))%throttleSlots]
}

func minuteOf(now time.Time) uint32 {
	return uint32(now.Unix() / int64(throttleWindow/time.Second)) //nolint:gosec // only compared for equality
}

// Refused returns the number of throttled calls.
func (t *Throttle) Refused() int64 { return t.refused.Load() }

// peerAddress drops the parts of an address that a client can vary: the port and the low half of an
// IPv6 address. It returns the zero Addr if peer is not an IP address.
func peerAddress(peer string) netip.Addr {
	var addr netip.Addr
	if addrPort, err := netip.ParseAddrPort(peer); err == nil {
		addr = addrPort.Addr()
	} else if bare, err := netip.ParseAddr(peer); err == nil {
		addr = bare
	}
	addr = addr.Unmap().WithZone("")
	if addr.Is6() {
		network, err := addr.Prefix(networkBits)
		if err != nil {
			return netip.Addr{}
		}
		return network.Addr()
	}
	return addr
}
