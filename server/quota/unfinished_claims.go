package quota

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Quota checks need the number of a tenant's unfinished claims: those with a live lease and those
// in doubt. Counting them in the store for every claim would be too slow. Each server therefore
// keeps an estimate in memory, and corrects it with a periodic count from the store.

const (
	cohortsMax           = 64
	unfinishedStepsMax   = 50 // store calls per count
	unfinishedTenantsMax = 25 // tenants counted per iteration of unfinishedLoop
	// The interval between two counts of a tenant is at least unfinishedDelayFactor times the
	// duration of the last one.
	unfinishedDelayFactor = 20
)

// cohort is a group of n leases that expire at about the same time, the last of them at `until`.
type cohort struct {
	until time.Duration
	n     int64
}

// unfinished estimates a tenant's live leases and claims in doubt, from the store's last count and
// this server's changes since then.
type unfinished struct {
	cohorts []cohort // open leases granted by this server, sorted by expiry
	open    int64    // the number of leases in all cohorts
	doubts  int64    // claims marked in doubt by this server, minus those it resolved
	// base is the part of the store's last count that is attributed to other servers. Adding this
	// server's part (the fields open and doubts) gives the estimates. When a lease that another
	// server granted ends here, it is subtracted from base.
	base      Counts
	consumers map[string]Counts // the store's last count, by consumer

	unmatched int64 // leases that ended on this server but were in none of its cohorts
	recent    recentLeases
	resolved  time.Duration // when this server last resolved a claim in doubt; 0 if never

	counted     bool          // the last count succeeded
	began       time.Duration // start of the last count, even if it failed
	minInterval time.Duration // minimum time between the starts of two counts
	changed     bool          // records have changed since the last count
	wanted      bool          // a quota check or report has used the estimate since the last count
	surveyed    bool          // Quotas.Survey has used the estimate since the last count
	tight       bool          // the tenant has reached its live-lease quota since the last count
	generation  int           // the number of counts begun
	adopted     int           // the generation that base comes from; counts can finish out of order
}

func (u *unfinished) live(now time.Duration) int64 {
	for len(u.cohorts) > 0 && u.cohorts[0].until <= now {
		u.open -= u.cohorts[0].n
		u.cohorts = slices.Delete(u.cohorts, 0, 1)
	}
	return u.base.Live + u.open
}

func (u *unfinished) inDoubt() int64 { return max(u.base.InDoubt+u.doubts, 0) }

// grant adds n leases. Leases that expire in the same second share a cohort.
func (u *unfinished) grant(now, until time.Duration, n int64) {
	u.live(now)
	u.open, u.changed = u.open+n, true
	u.recent.add(now, n)
	i := len(u.cohorts)
	for i > 0 && u.cohorts[i-1].until > until {
		i--
	}
	switch {
	case i > 0 && u.cohorts[i-1].until/time.Second == until/time.Second:
		u.cohorts[i-1] = cohort{until, u.cohorts[i-1].n + n}
	case len(u.cohorts) >= cohortsMax:
		u.cohorts = mergeClosest(slices.Insert(u.cohorts, i, cohort{until, n}))
	default:
		u.cohorts = slices.Insert(u.cohorts, i, cohort{until, n})
	}
}

// mergeClosest shortens the list by moving one cohort's leases into the next cohort. Those leases
// then count as live until the later cohort expires. To keep that error small, it picks the cohort
// for which the number of leases times the extra time is lowest.
func mergeClosest(cs []cohort) []cohort {
	cost := func(i int) float64 { return float64(cs[i+1].until-cs[i].until) * float64(cs[i].n) }
	best := 0
	for i := range len(cs) - 1 {
		if cost(i) < cost(best) {
			best = i
		}
	}
	cs[best+1].n += cs[best].n
	return slices.Delete(cs, best, best+1)
}

// end removes n leases, starting with the cohorts that expire first.
func (u *unfinished) end(now time.Duration, n int64) {
	u.live(now)
	u.changed = true
	u.recent.add(now, -n)
	for n > 0 && len(u.cohorts) > 0 {
		first := &u.cohorts[0]
		taken := min(n, first.n)
		if first.n, u.open, n = first.n-taken, u.open-taken, n-taken; first.n == 0 {
			u.cohorts = slices.Delete(u.cohorts, 0, 1)
		}
	}
	u.base.Live, u.unmatched = u.base.Live-n, u.unmatched+n
}

// overdue returns the time since the tenant's last count, divided by the desired time between
// counts. At 1 or more, a count is due. An idle tenant with nothing unfinished is due only if surveyed.
func (u *unfinished) overdue(now time.Duration, cfg *CensusConfig) float64 {
	var period time.Duration
	switch {
	case u.generation == 0:
		return 1 + float64(now)/float64(cfg.Interval)
	case u.tight && now-u.began >= max(tick/2, u.minInterval):
		return 1e6 * float64(now-u.began) / float64(tick) // top priority, because claims are being rejected
	case u.wanted:
		period = syncPeriod
	case u.changed, !u.counted, u.live(now) > 0, u.surveyed && u.inDoubt() > 0:
		period = cfg.Look
	case u.inDoubt() > 0, u.surveyed:
		return float64(now-u.began) / float64(max(cfg.Interval, u.minInterval))
	default:
		return 0
	}
	return float64(now-u.began) / float64(max(min(period, cfg.Look), u.minInterval))
}

// unfinishedLoop recounts the most overdue tenants at every tick.
func (c *Census) unfinishedLoop(ctx context.Context) {
	for c.sleep(ctx, tick) {
		now := c.cfg.Quotas.monotonic()
		due := mostUrgent(c.cfg.Quotas, unfinishedTenantsMax, func(e *entry) (float64, bool) {
			overdue := e.mu.unfinished.overdue(now, &c.cfg)
			return overdue, overdue >= 1
		})
		for _, tenant := range due {
			if c.failed(ctx, "count unfinished claims", c.countUnfinished(ctx, tenant)) {
				c.sleep(ctx, syncPeriod)
				break
			}
		}
	}
}

// mostUrgent returns the tenants that the callback reports as due, most urgent first, up to the
// limit. The callback runs with the tenant's entry locked.
func mostUrgent(q *Quotas, limit int, urgency func(*entry) (by float64, due bool)) []claim.TenantID {
	var tenants []claim.TenantID
	by := map[claim.TenantID]float64{}
	for tenant, e := range q.entries() {
		e.withLock(func() {
			if n, due := urgency(e); due {
				tenants, by[tenant] = append(tenants, tenant), n
			}
		})
	}
	slices.SortFunc(tenants, func(a, b claim.TenantID) int { return cmp.Or(cmp.Compare(by[b], by[a]), cmp.Compare(a, b)) })
	return tenants[:min(len(tenants), limit)]
}

// countUnfinished replaces a tenant's estimate with a count from the store.
func (c *Census) countUnfinished(ctx context.Context, tenant claim.TenantID) error {
	q := c.cfg.Quotas
	e, began := q.entry(tenant), q.monotonic()
	u := &e.mu.unfinished
	var before unfinished
	e.withLock(func() {
		u.live(began)
		u.generation++
		u.began, u.counted, u.changed, u.wanted, u.tight, u.surveyed = began, false, false, false, false, false
		before = *u
	})
	count, err := c.tallyUnfinished(ctx, tenant)
	e.mu.Lock()
	defer e.mu.Unlock()
	u.minInterval = min(unfinishedDelayFactor*(q.monotonic()-began), c.cfg.Interval)
	if err != nil || before.generation < u.adopted {
		return err
	}
	total := count.total
	if net, changed := before.recent.since(began - count.lag); count.lag > 0 && changed {
		total.Live, u.changed = max(total.Live+net, 0), true
	}
	if count.lag > 0 && before.resolved > max(began-count.lag, 0) { // the snapshot still has the resolved claims
		total.InDoubt = min(total.InDoubt, before.inDoubt())
		u.changed = true
	}
	if !count.complete { // the count stopped early, so it is only a lower bound
		total.Live = max(total.Live, before.open)
		total.InDoubt = max(total.InDoubt, e.mu.counters.counts.total(q.storeTime(began)).InDoubt)
	}
	endedMeanwhile := u.unmatched - before.unmatched
	u.base = Counts{Live: total.Live - before.open - endedMeanwhile, InDoubt: total.InDoubt - before.doubts, Bookkeeping: total.Bookkeeping}
	u.consumers, u.counted, u.adopted = count.consumers, true, before.generation
	return nil
}

// unfinishedCount is the store's count of a tenant's live leases and claims in doubt.
type unfinishedCount struct {
	consumers map[string]Counts
	total     Counts
	complete  bool          // false if the count stopped at unfinishedStepsMax
	lag       time.Duration // see storage.Tallied.Lag
}

func (c *Census) tallyUnfinished(ctx context.Context, tenant claim.TenantID) (unfinishedCount, error) {
	count := unfinishedCount{consumers: map[string]Counts{}}
	step := storage.TenantStep{Tenant: tenant, Limit: storage.TenantStepMax, Unfinished: true}
	for range unfinishedStepsMax {
		tallied, err := callWithTimeout(ctx, c.cfg.Store.Tally, step)
		if err != nil {
			return unfinishedCount{}, fmt.Errorf("count the unfinished claims of tenant %d: %w", tenant, err)
		}
		count.lag = tallied.Lag
		for name, counts := range tallied.Counts {
			if _, named := count.consumers[name]; !named && len(count.consumers) >= 2*ConsumersMax {
				name = others
			}
			n := Counts{Live: counts.Live, InDoubt: counts.InDoubt, Bookkeeping: counts.Bookkeeping}
			count.consumers[name], count.total = count.consumers[name].plus(n), count.total.plus(n)
		}
		if step.Cursor = tallied.Cursor; step.Cursor == nil {
			break
		}
	}
	count.complete = step.Cursor == nil
	return count, nil
}
