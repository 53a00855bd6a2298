package quota

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// An audit recounts a tenant's usage from the store in steps. An urgent audit delays
// each step by 3 times the last step's duration. From 1000 claims per second, it also reads at most
// max(2000, claimRate/4) records per second. For that limit, a step counts as at most twice the
// records that it read that are older than the audit.
func TestUrgentAuditDelayGrowsWithLoadAndStoreLatency(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		step      auditStep // {duration, records read, records older than the audit}
		claimRate float64
		want      time.Duration
	}{
		"Idle":              {auditStep{5 * ms, 1000, 1000}, 999, 15 * ms},         // 3 × 5 ms
		"Busy":              {auditStep{5 * ms, 1000, 1000}, 1000, 495 * ms},       // 1000 records at 2000/s, less the step's 5 ms
		"VeryBusy":          {auditStep{5 * ms, 15_000, 15_000}, 60_000, 995 * ms}, // 15,000 records at 15,000/s, less 5 ms
		"SlowStore":         {auditStep{200 * ms, 1000, 1000}, 1000, 600 * ms},     // 3 × 200 ms
		"StalledStore":      {auditStep{time.Minute, 1000, 1000}, 0, stepDelayMax},
		"TenantHasDoubled":  {auditStep{5 * ms, 1000, 500}, 1000, 495 * ms}, // 2 × 500 records at 2000/s, less 5 ms
		"TenantOutgrewScan": {auditStep{5 * ms, 1000, 125}, 1000, 120 * ms}, // 2 × 125 records at 2000/s, less 5 ms
		"OnlyNewerRecords":  {auditStep{5 * ms, 1000, 0}, 1000, 15 * ms},    // 3 × 5 ms
	} {
		if got := c.step.urgentDelay(c.claimRate); got != c.want {
			t.Errorf("%s: delay = %v, want %v", name, got, c.want)
		}
	}
}

func TestUrgentAuditSlowsDownOnlyWhileClaimsArrive(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const records = 12_000
		w := newCluster(t, 1)
		w.insertRecords(1, "mail", records)
		server := w.startReplica("a")
		duplicate := claimRequest("e")
		for range 200 { // another tenant claims 2,000 a second for 2 s; the audit starts after 1.2 s
			for range 20 {
				server.quotas.NoteClaim(2, &duplicate, &claim.Answer{Decision: claim.Duplicate})
			}
			time.Sleep(10 * time.Millisecond)
		}
		// A step of 1000 records takes 500 ms under this load, so steps start at 1.2 s and 1.7 s.
		if got := server.Stats().Steps; got != 2 {
			t.Errorf("%d audit steps under load, want 2", got)
		}
		time.Sleep(time.Second)
		if u := server.usage(); u.Keys != records || u.Report == nil {
			t.Errorf("a second after the load: usage = %+v, want a finished audit of %d keys", u, records)
		}
	})
}

func TestFirstClaimStartsANewTenantsAudit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 2)
		all := w.tenants()
		w.withLock(func() { w.mu.tenants = all[:1] })
		server := w.startReplica("a")
		time.Sleep(2 * time.Second) // the first tenant's audit has ended
		w.withLock(func() { w.mu.tenants = all })
		first := claimRequest("e")
		server.quotas.NoteClaim(2, &first, &claim.Answer{Decision: claim.Granted, Lease: first.Lease})
		time.Sleep(1500 * time.Millisecond)
		if got := server.Stats().Tenants; got != 2 {
			t.Errorf("%d tenants were audited, want 2", got)
		}
	})
}

// An audit counts each consumer's keys in bins by expiry time, and merges bins after each step.
// It may see hundreds of consumers, so spare slice capacity adds up.
func TestCompactionReleasesTheMemoryOfMergedBins(t *testing.T) {
	t.Parallel()
	h := histogram{}
	for i := range claim.Time(urgentStepMax) {
		h.add("mail", bin{1000 + i, 1000 + i, Counts{Keys: 1}})
	}
	h.compact(0, auditConsumersMax)
	if bins := h["mail"]; len(bins) <= consumerBinsMax/2 || len(bins) > consumerBinsMax || cap(bins) > 4*consumerBinsMax || h.total(0).Keys != urgentStepMax {
		t.Errorf("%d bins (capacity %d) hold %+v, want all %d keys in about %d bins with at most 4 times the capacity", len(bins), cap(bins), h.total(0), urgentStepMax, consumerBinsMax)
	}
}
