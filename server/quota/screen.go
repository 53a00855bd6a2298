package quota

import (
	"context"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// What a refused claim is told to wait. Levels fall when work ends, when
// records expire, and when people do something.
const (
	leasesRetry = 5 * time.Second
	levelsRetry = time.Minute
)

// Reader reads what is stored of keys, which may repeat; *arbiter.Arbiter is
// one.
type Reader interface {
	Lookup(ctx context.Context, keys []claim.Key) ([]storage.Found, error)
}

// Standing is where a tenant stands with its level quotas.
type Standing struct {
	limits Limits
	used   Counts
	tight  bool
}

// Standing looks at a tenant's levels before want claims. It does not allocate.
func (q *Quotas) Standing(tenant claim.TenantID, l *Limits, want int) Standing {
	e, now := q.entry(tenant), q.monotonic()
	e.mu.Lock()
	defer e.mu.Unlock()
	return q.standing(e, now, l, int64(want))
}

// standing is Standing with the lock of e held. It works out what has expired or
// lapsed only for a tenant that would otherwise be over a quota.
func (q *Quotas) standing(e *entry, now time.Duration, l *Limits, n int64) Standing {
	if !l.hasLevelQuota() {
		return Standing{}
	}
	c, u := &e.mu.counters, &e.mu.unfinished
	c.wanted = c.wanted || l.Keys > 0 || l.Bytes > 0
	u.wanted = u.wanted || l.LiveLeases > 0 || l.InDoubt > 0
	if !l.tight(Counts{Keys: c.upperBound.Keys, Bytes: c.upperBound.Bytes, Live: u.base.Live + u.open, InDoubt: u.inDoubt()}, n) {
		return Standing{}
	}
	used := q.used(e, now)
	u.tight = u.tight || l.LiveLeases > 0 && used.Live+n > l.LiveLeases
	return Standing{limits: *l, used: used, tight: l.tight(used, n)}
}

// hasLevelQuota reports whether there are quotas of levels.
func (l *Limits) hasLevelQuota() bool {
	return l.LiveLeases > 0 || l.Keys > 0 || l.Bytes > 0 || l.InDoubt > 0
}

// tight reports whether n grants on top of what is used would go over a quota.
func (l *Limits) tight(used Counts, n int64) bool {
	return l.LiveLeases > 0 && used.Live+n > l.LiveLeases || l.Keys > 0 && used.Keys+n > l.Keys ||
		l.Bytes > 0 && used.Bytes >= l.Bytes || l.InDoubt > 0 && used.InDoubt >= l.InDoubt
}

// Tight reports whether the claims would go over a quota if all were granted:
// then Screen says which of them may be asked.
func (s *Standing) Tight() bool { return s.tight }

// Screen reads the claims' keys and returns for each claim nil, where it may be
// asked, an Exceeded, or the error of the read. What it may be asked is
// everything that would not be granted, and of what would be as many, in
// order, as the quotas have room for. A quota is only held against grants that
// add to it:
//
//   - keys and bytes against new lives of keys, expired and forgotten ones
//     included;
//   - live leases against all grants but one-shot claims, which hold none;
//   - in doubt against grants that can come into doubt, by the policy that
//     would decide it.
func (q *Quotas) Screen(ctx context.Context, from Reader, s Standing, reqs []claim.Request) []error {
	errs := make([]error, len(reqs))
	keys := make([]claim.Key, len(reqs))
	for i := range reqs {
		keys[i] = reqs[i].Key
	}
	found, err := from.Lookup(ctx, keys)
	granted := map[claim.Key]bool{}
	for i := range reqs {
		switch {
		case err != nil:
			errs[i] = err
		case found[i].Err != nil:
			errs[i] = found[i].Err
		case granted[reqs[i].Key]: // the second of a key is not granted: it meets the first
		default:
			a := costOf(&found[i].Record, &reqs[i], found[i].Now)
			if e := s.admit(a); e.Over() {
				errs[i] = e
			} else if a != (grantCost{}) {
				granted[reqs[i].Key] = true
			}
		}
	}
	return errs
}

// grantCost is what a claim would add if it is granted; its zero value is that of
// one that adds nothing.
type grantCost struct{ key, lease, doubt bool }

// costOf says what a claim would add to what is stored, by the rules.
func costOf(rec *claim.Record, r *claim.Request, now claim.Time) grantCost {
	doubtful := func(p *claim.Policy) bool { return p.Hold || p.AttemptsMax > 0 }
	step := claim.Decide(rec, r, now)
	lease := r.Record == nil
	switch {
	case step.Insert, step.Swap.Kind == claim.BeginAnew:
		return grantCost{key: true, lease: lease, doubt: lease && doubtful(&r.Policy)}
	case step.Swap.Kind == claim.TakeOver:
		return grantCost{lease: lease, doubt: lease && doubtful(&rec.Policy)}
	}
	return grantCost{}
}

// admit takes room for a grant, or says what it would exceed.
func (s *Standing) admit(g grantCost) Exceeded {
	l, u := &s.limits, &s.used
	switch {
	case g.doubt && l.InDoubt > 0 && u.InDoubt >= l.InDoubt:
		return Exceeded{InDoubt, l.InDoubt, u.InDoubt, levelsRetry}
	case g.key && l.Bytes > 0 && u.Bytes >= l.Bytes:
		return Exceeded{Bytes, l.Bytes, u.Bytes, levelsRetry}
	case g.key && l.Keys > 0 && u.Keys >= l.Keys:
		return Exceeded{Keys, l.Keys, u.Keys, levelsRetry}
	case g.lease && l.LiveLeases > 0 && u.Live >= l.LiveLeases:
		return Exceeded{LiveLeases, l.LiveLeases, u.Live, leasesRetry}
	}
	if g.key {
		u.Keys++
	}
	if g.lease {
		u.Live++
	}
	return Exceeded{}
}
