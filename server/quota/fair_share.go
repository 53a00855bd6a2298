package quota

import (
	"sync"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

const (
	// ShareDefault is the fraction of the server's limit on concurrent calls that one tenant may
	// use while other tenants are active.
	ShareDefault = 0.5
	// OthersMax is how long a tenant counts as active after a call. If only calls in flight
	// counted, a busy tenant could fill the server's queue between the calls of a quiet one.
	OthersMax = 10 * time.Second
	// shareRetry is the retry delay for a call that exceeded its tenant's share. It is short,
	// because every finished call makes room for another.
	shareRetry = 50 * time.Millisecond
)

// fairness counts the calls in flight, including queued ones. One lock for all tenants is enough,
// because it guards only a few integers.
type fairness struct {
	share float64
	mu    struct {
		sync.Mutex
		all int64
		// The last field is the tenant that called most recently, and lastAt is the time of its
		// call. otherAt is the time of the most recent call by any other tenant.
		last            *entry
		lastAt, otherAt time.Duration
		other           bool // otherAt is set
	}
}

// withinShare reports whether a tenant may start another call, given its own and all tenants' calls
// in flight. Its share applies only when the concurrency limit is reached and another tenant is
// active.
func withinShare(tenantCalls, all, limit int64, share float64, alone bool) bool {
	if alone || all < limit {
		return true
	}
	return tenantCalls < max(1, int64(float64(limit)*share))
}

// Slot represents a call admitted by Enter. The zero Slot holds nothing.
type Slot struct {
	fair   *fairness
	tenant *entry
}

// Enter admits a call if its tenant is within its share of the given concurrency limit. Call it
// before the concurrency limiter, and call Leave when the request returns or starts a long poll. A
// call that finishes granted work, such as a completion, is always admitted. Enter does not
// allocate.
func (q *Quotas) Enter(tenant claim.TenantID, limit int64, finishes bool) (Slot, bool) {
	e, now, f := q.entry(tenant), q.monotonic(), &q.fair
	f.mu.Lock()
	defer f.mu.Unlock()
	alone := f.alone(e, now)
	f.recordCall(e, now)
	if !finishes && !withinShare(e.running, f.mu.all, limit, f.share, alone) {
		return Slot{}, false
	}
	e.running++
	f.mu.all++
	return Slot{fair: f, tenant: e}, true
}

// ShareExceeded returns the error for a call that Enter rejected.
func ShareExceeded() Exceeded { return Exceeded{What: Share, RetryAfter: shareRetry} }

// Leave releases the slot. Further calls do nothing.
func (s *Slot) Leave() {
	if s.fair == nil {
		return
	}
	s.fair.mu.Lock()
	s.tenant.running--
	s.fair.mu.all--
	s.fair.mu.Unlock()
	*s = Slot{}
}

// alone reports whether e is the only tenant that has called within OthersMax. It ignores older
// calls, even if they are still in flight.
func (f *fairness) alone(e *entry, now time.Duration) bool {
	at, seen := f.mu.otherAt, f.mu.other
	if f.mu.last != nil && f.mu.last != e {
		at, seen = f.mu.lastAt, true
	}
	return !seen || now-at >= OthersMax
}

func (f *fairness) recordCall(e *entry, now time.Duration) {
	if f.mu.last != e {
		f.mu.otherAt, f.mu.other = f.mu.lastAt, f.mu.last != nil
		f.mu.last = e
	}
	f.mu.lastAt = now
}
