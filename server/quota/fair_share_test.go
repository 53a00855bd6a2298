package quota

import (
	"container/heap"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage/claim"
)

func TestFairShareAppliesOnlyWhenTenantsCompeteForSlots(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		// A tenant may use the fraction share of the limit. alone means that no other tenant is active.
		mine, all, limit int64 // this tenant's calls, all calls, and the concurrency limit
		share            float64
		alone, fits      bool
	}{
		"slots are free":         {60, 63, 64, 0.5, false, true},
		"slots are short":        {32, 64, 64, 0.5, false, false},
		"one below the share":    {31, 64, 64, 0.5, false, true},
		"alone":                  {500, 500, 64, 0.5, true, true},
		"one slot":               {0, 1, 1, 0.5, false, true},
		"one slot, already held": {1, 1, 1, 0.5, false, false},
		"switched off":           {63, 64, 64, 1, false, true},
		"a newcomer always fits": {0, 10_000, 8, 0.5, false, true},
	} {
		if got := withinShare(row.mine, row.all, row.limit, row.share, row.alone); got != row.fits {
			t.Errorf("%s: withinShare = %v, want %v", name, got, row.fits)
		}
	}
}

// The server has 4 slots, so a tenant's fair share is 2.
func TestTenantOverItsShareIsRefusedWhileOthersAreActive(t *testing.T) {
	t.Parallel()
	q, clock := newTestQuotas(t)
	var slots []Slot
	// enter starts a call of a tenant, and checks whether it is admitted. finishes marks a completion.
	enter := func(id claim.TenantID, finishes, want bool) {
		t.Helper()
		s, ok := q.Enter(id, 4, finishes)
		if ok != want {
			t.Errorf("Enter(tenant %d) = %v, want %v", id, ok, want)
		}
		slots = append(slots, s)
	}
	for range 6 {
		enter(1, false, true) // alone
	}
	enter(2, false, true)
	enter(1, false, false) // tenant 2 is active now
	enter(1, true, true)   // finishing is never refused
	enter(2, false, true)
	enter(2, false, false)
	clock.now += OthersMax - 1
	enter(1, false, false)
	clock.now += OthersMax // tenant 2 has not called for that long
	enter(1, false, true)
	for i := range slots {
		slots[i].Leave()
		slots[i].Leave() // only the first counts
	}
	if all := q.fair.mu.all; all != 0 || q.entry(1).running != 0 || q.entry(2).running != 0 {
		t.Errorf("after every Leave: %d calls are running, want 0 in total and for each tenant", all)
	}
	if e := ShareExceeded(); !e.Over() || e.RetryAfter <= 0 {
		t.Errorf("ShareExceeded() = %+v, want a refusal with a retry delay", e)
	}
}

// One tenant sends three times the server's capacity. The p50 latency of the others
// must stay within 20%. A control run without shares proves that the load is real.
func TestNoisyTenantBarelySlowsTheOthers(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	for _, quiet := range []time.Duration{33 * time.Millisecond, 200 * time.Millisecond, time.Second} {
		// The last two arguments are the noisy tenant's load and the share. A share of 1e6 never applies.
		base := simulateQuietP50(t, seed, quiet, 0, ShareDefault)
		fair := simulateQuietP50(t, seed, quiet, 3, ShareDefault)
		unshared := simulateQuietP50(t, seed, quiet, 3, 1e6)
		t.Logf("a call every %v: p50 %v alone, %v beside a noisy tenant, %v without shares", quiet, base, fair, unshared)
		if fair > base*12/10 {
			t.Errorf("a call every %v: p50 = %v, want within 20%% of the %v without noise", quiet, fair, base)
		}
		if unshared < base*2 {
			t.Errorf("a call every %v: p50 without shares = %v, want it doubled; the simulated load is too low", quiet, unshared)
		}
	}
}

// The simulated server has a fixed number of slots behind a bounded FIFO queue.
// FIFO is the worst order for a quiet tenant's latency.
const (
	simSlots   = 16
	simService = 16 * time.Millisecond // a tenth less to a tenth more
	simQueue   = 50                    // 50 ms of work
	simLength  = 20 * time.Second
)

type simEvent struct {
	at        time.Duration
	tenant    claim.TenantID
	ends      bool // a call ends; otherwise a call arrives
	arrivedAt time.Duration
	slot      Slot
}

type simEvents []simEvent

func (e simEvents) Len() int           { return len(e) }
func (e simEvents) Less(i, j int) bool { return e[i].at < e[j].at }
func (e simEvents) Swap(i, j int)      { e[i], e[j] = e[j], e[i] }
func (e *simEvents) Push(v any)        { *e = append(*e, v.(simEvent)) }
func (e *simEvents) Pop() any {
	last := (*e)[len(*e)-1]
	*e = (*e)[:len(*e)-1]
	return last
}

// simulateQuietP50 returns the p50 latency of ten tenants that each call at a mean
// interval of quiet, while another tenant sends noise times the server's capacity.
func simulateQuietP50(t *testing.T, seed uint64, quiet time.Duration, noise, share float64) time.Duration {
	t.Helper()
	var now time.Duration
	q, err := New(Config{Monotonic: func() time.Duration { return now }})
	if err != nil {
		t.Fatal(err)
	}
	q.fair.share = share
	rng := rand.New(rand.NewPCG(seed, 1))
	exponential := func(mean time.Duration) time.Duration { return time.Duration(rng.ExpFloat64() * float64(mean)) }
	const noisy = 99
	nextInterval := func(tenant claim.TenantID) time.Duration {
		if tenant == noisy {
			return exponential(time.Duration(float64(simService) / simSlots / noise))
		}
		return exponential(quiet)
	}
	events := &simEvents{}
	for who := claim.TenantID(1); who <= 10; who++ {
		heap.Push(events, simEvent{at: nextInterval(who), tenant: who})
	}
	if noise > 0 {
		heap.Push(events, simEvent{tenant: noisy})
	}
	var queue []simEvent
	var latencies []time.Duration
	busy := 0
	start := func(e simEvent) {
		busy++
		e.at, e.ends = now+simService*9/10+time.Duration(rng.Int64N(int64(simService/5))), true
		heap.Push(events, e)
	}
	for events.Len() > 0 {
		e := heap.Pop(events).(simEvent)
		if now = e.at; now > simLength {
			break
		}
		if e.ends {
			e.slot.Leave()
			if busy--; e.tenant != noisy {
				latencies = append(latencies, now-e.arrivedAt)
			}
			if len(queue) > 0 {
				start(queue[0])
				queue = queue[1:]
			}
			continue
		}
		heap.Push(events, simEvent{at: now + max(nextInterval(e.tenant), 1), tenant: e.tenant})
		var ok bool
		if e.slot, ok = q.Enter(e.tenant, simSlots, false); !ok {
			continue
		}
		switch e.arrivedAt = now; {
		case busy < simSlots:
			start(e)
		case len(queue) < simQueue:
			queue = append(queue, e)
		default:
			e.slot.Leave() // shed
		}
	}
	slices.Sort(latencies)
	if len(latencies) < 20 {
		t.Fatalf("%d calls were served, want at least 20", len(latencies))
	}
	return latencies[len(latencies)/2]
}
