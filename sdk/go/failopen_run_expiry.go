package warifu

import (
	"context"
	"time"
)

// A caller of Client.Claim that does not know its outcome calls neither Complete nor Release, and
// leaves the lease to expire. Its unprotected run must expire in the same way. Otherwise the client
// would answer InProgress for the event, and would not report the run until it closes.

// expiredRunsMax limits the expired runs that can still be completed or released.
const expiredRunsMax = 1 << 14

// runExpiry ends an open run. It is guarded by unprotectedRuns.mu.
type runExpiry struct {
	timer *time.Timer // nil for a run of Client.Do, which ends the run itself
	at    time.Time
}

func (e *runExpiry) pause() {
	if e.timer != nil {
		e.timer.Stop()
	}
}

func (e *runExpiry) resume() {
	if e.timer != nil {
		e.timer.Reset(time.Until(e.at))
	}
}

// startExpiry makes the grant's run expire after the lease.
func (c *Client) startExpiry(g *Grant, lease time.Duration) {
	u := c.unprotected
	u.mu.Lock()
	defer u.mu.Unlock()
	r := u.mu.open[runKeyOf(g)]
	if r == nil {
		return
	}
	if r.expiry.timer == nil {
		r.expiry.timer = time.AfterFunc(r.leaseDefault, func() { c.expireRun(r) })
	}
	r.postponeExpiry(lease)
}

// extend renews the lease of the grant's run, if the run is still open.
func (u *unprotectedRuns) extend(g *Grant, lease time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if r := u.mu.open[runKeyOf(g)]; r != nil {
		r.postponeExpiry(lease)
	}
}

// postponeExpiry allows at least the default lease. An early expiry raises a needless finding, and a
// late one only delays a redelivery. The caller holds unprotectedRuns.mu.
func (r *openRun) postponeExpiry(lease time.Duration) {
	if at := time.Now().Add(max(lease, r.leaseDefault)); at.After(r.expiry.at) {
		r.expiry.at = at
		r.expiry.resume()
	}
}

// expireRun ends a run with an unknown outcome.
func (c *Client) expireRun(r *openRun) {
	if !c.gate.enter() {
		return // Close ends the open runs
	}
	defer c.gate.exit()
	if !c.unprotected.markExpired(r) {
		return
	}
	c.log.Warn("warifu: an unprotected grant expired, so its outcome is unknown", "consumer", r.consumer)
	_ = r.handle.Unknown() // it fails only for a run that has ended, or after Close
	c.reconciler.wake()
}

// freeIfExpired ends the client's own protection of an expired run's event, once the run is
// reconciled. Until then nothing else protects it, and its caller may still be working.
func (c *Client) freeIfExpired(k runKey) {
	u := c.unprotected
	u.mu.Lock()
	active := u.mu.expired[k]
	u.mu.Unlock()
	if active != nil {
		c.local.endGrant(active, nil)
	}
}

// markExpired returns false if the run has been ended or extended since its timer fired.
func (u *unprotectedRuns) markExpired(r *openRun) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.mu.open[r.runKey()] != r || time.Now().Before(r.expiry.at) {
		return false
	}
	delete(u.mu.open, r.runKey())
	for k := range u.mu.expired {
		if len(u.mu.expired) < expiredRunsMax {
			break
		}
		delete(u.mu.expired, k)
	}
	u.mu.expired[r.runKey()] = r.activeGrant
	return true
}

// reopenIfExpired journals an expired run again, so that its late outcome can be recorded.
func (c *Client) reopenIfExpired(g *Grant) error {
	u := c.unprotected
	u.mu.Lock()
	active := u.mu.expired[runKeyOf(g)]
	u.mu.Unlock()
	if active == nil {
		return nil
	}
	if _, err := u.begin(context.Background(), active); err != nil { // the journal bounds its own wait
		return err
	}
	c.startExpiry(g, 0)
	return nil
}
