package server_test

import (
	"context"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storagetest"
)

// What the product promises of an outage.
const (
	atOnce     = 50 * time.Millisecond // an answer that did not wait for the store
	backWithin = 2 * time.Second       // after the store is back
)

// asked is one claim and what came of it.
type asked struct {
	began    time.Time
	took     time.Duration
	decision warifuv1.Decision
	err      error
}

// team claims for one consumer, whatever the answers, and completes what it is
// granted.
type team struct {
	w        *httpFixture
	client   warifuv1connect.ClaimServiceClient
	consumer string
	calls    sync.WaitGroup
	mu       sync.Mutex
	all      []asked
}

func (m *team) life() {
	ctx, cancel := context.WithTimeout(m.w.t.Context(), callTimeout)
	defer cancel()
	began, r := time.Now(), request(uuid.NewString(), uuid.NewString())
	r.Consumer = m.consumer
	res, err := m.client.Claim(ctx, r)
	m.mu.Lock()
	m.all = append(m.all, asked{began, time.Since(began), res.GetDecision(), err})
	m.mu.Unlock()
	if res.GetDecision() == warifuv1.Decision_DECISION_GRANTED {
		_, _ = m.client.Complete(ctx, &warifuv1.CompleteRequest{ // fails while there is no store
			Consumer: r.GetConsumer(), EventId: r.GetEventId(), AttemptId: r.GetAttemptId(), Fence: res.GetGrant().GetFence(), Completion: success(""),
		})
	}
}

// work has events come in at a rate, for both consumers in turn.
func work(perSecond int, length time.Duration, teams ...*team) {
	for n := range int(length.Seconds() * float64(perSecond)) {
		time.Sleep(time.Second / time.Duration(perSecond))
		m := teams[n%len(teams)]
		m.calls.Go(m.life)
	}
}

// since are the claims that began within a time.
func (m *team) since(from, to time.Time) (out []asked) {
	for _, a := range m.all {
		if !a.began.Before(from) && a.began.Before(to) {
			out = append(out, a)
		}
	}
	return out
}

// count is how many of them are such.
func count(all []asked, such func(*asked) bool) (n int) {
	for i := range all {
		if such(&all[i]) {
			n++
		}
	}
	return n
}

func granted(a *asked) bool { return a.decision == warifuv1.Decision_DECISION_GRANTED }

func openedAtOnce(a *asked) bool {
	return a.decision == warifuv1.Decision_DECISION_UNPROTECTED && a.took < atOnce
}

func closedAtOnce(a *asked) bool {
	return connect.CodeOf(a.err) == connect.CodeUnavailable && a.took < atOnce
}

// TestOutage: when a store answers nobody any more the first claims wait for it,
// and soon nobody does: FAIL_OPEN consumers go on unprotected, FAIL_CLOSED ones are
// told when to come back. When it is back, so is protection.
func TestOutage(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: simulates a store outage under load")
	}
	t.Parallel()
	synctest.Test(t, outage)
}

func outage(t *testing.T) {
	const rate, calm = 40, 3 * time.Second
	long := 12 * time.Second
	if os.Getenv("WARIFU_SOAK") != "" {
		long = time.Minute
	}
	store := &slowStore{batch: 5 * time.Millisecond, key: 4 * time.Millisecond}
	w := newHTTPFixture(t, store)
	open := &team{w: w, client: w.dial("shop", true), consumer: "open"}
	closed := &team{w: w, client: open.client, consumer: "orders"}
	work(rate, calm, open, closed)

	stalled := time.Now()
	back := store.stall()
	work(rate, long, open, closed)
	back()
	ended := time.Now()
	work(rate, calm, open, closed)
	over := time.Now()
	open.calls.Wait()
	closed.calls.Wait()

	opened := stalled.Add(arbiter.StoreTimeoutDefault + 50*time.Millisecond)
	for _, m := range []struct {
		*team
		well func(*asked) bool
	}{{open, openedAtOnce}, {closed, closedAtOnce}} {
		before := m.since(time.Time{}, stalled.Add(-time.Second)) // those after may have been under way
		if n := count(before, granted); n != len(before) || n == 0 {
			t.Errorf("%s: before, %d of %d claims were granted", m.consumer, n, len(before))
		}
		during := m.since(opened, ended)
		well := count(during, m.well)
		t.Logf("%s: from %v into the stall on %d of %d claims were answered at once", m.consumer, opened.Sub(stalled), well, len(during))
		if 10*well < 9*len(during) || well == 0 {
			t.Errorf("%s: %d of %d claims were answered at once while the store was away", m.consumer, well, len(during))
		}
		after := m.since(ended.Add(backWithin), over)
		if n := count(after, granted); n != len(after) || n == 0 {
			t.Errorf("%s: %d of %d claims are granted %v after the store is back", m.consumer, n, len(after), backWithin)
		}
	}
	mustSayWhenToComeBack(t, closed.since(opened, ended))
	first, last := w.firstAnswers(open, stalled, ended)
	t.Logf("an UNPROTECTED answer took less than %v first %v after the store was gone; the first claim was granted %v after it was back", atOnce, first, last)
	if got := metric(t, w.rig, "warifu_breaker_opened_total"); got != 1 {
		t.Errorf("it opened %v times", got)
	}
	if got := metric(t, w.rig, `warifu_breaker_state{state="closed"}`); got != 1 {
		t.Error("it is not closed")
	}
	if got := metric(t, w.rig, "warifu_breaker_refused_claims_total"); got < float64(rate)*(ended.Sub(opened).Seconds()-2) {
		t.Errorf("%v claims are counted as not asked", got)
	}
}

// firstAnswers is how long after its beginning an outage was answered at once, and
// how long after its end a claim was granted.
func (w *httpFixture) firstAnswers(m *team, stalled, ended time.Time) (opened, back time.Duration) {
	w.t.Helper()
	opened, back = time.Hour, time.Hour
	for i := range m.all {
		a := &m.all[i]
		if openedAtOnce(a) {
			opened = min(opened, a.began.Sub(stalled))
		}
		if granted(a) && a.began.After(ended) {
			back = min(back, a.began.Sub(ended))
		}
	}
	return opened, back
}

func mustSayWhenToComeBack(t *testing.T, all []asked) {
	t.Helper()
	waits := map[time.Duration]bool{}
	for i := range all {
		if !closedAtOnce(&all[i]) {
			continue
		}
		err := all[i].err
		detail, wait := info(t, err), retryInfo(t, err).AsDuration()
		if detail.GetReason() != warifuv1.Reason_REASON_STORE_UNAVAILABLE || !detail.GetNotApplied() || wait <= 0 || wait > backWithin+time.Second/2 {
			t.Fatalf("a claim that was not asked is told %v, retry in %v", detail, wait)
		}
		waits[wait] = true
	}
	if len(waits) < len(all)/2 {
		t.Errorf("%d callers are told to come back at %d times", len(all), len(waits))
	}
}

// gone makes the store of a rig answer nobody, and claims until that is known.
func (r *rig) gone(c warifuv1connect.ClaimServiceClient, trips *atomic.Int64) {
	r.t.Helper()
	r.failing(func(_ context.Context, call storagetest.Call) storagetest.Fault {
		if call.Method == storagetest.InsertOrGet {
			trips.Add(1)
		}
		time.Sleep(time.Second)
		return storagetest.Fault{Before: storage.ErrUnavailable}
	})
	for range 10 {
		_, _ = c.Claim(r.t.Context(), request(uuid.NewString(), attemptA)) // there is no store
		if metric(r.t, r, `warifu_breaker_state{state="open"}`) == 1 {
			return
		}
	}
	r.t.Fatal("it does not open")
}

func virtual(c *server.Config) { c.Clock = time.Now }

// TestProbesAreFew: of a thousand claims that race for a store that is away,
// alone, in batches and in long polls, few are sent, and completions all are.
func TestProbesAreFew(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := setup(t, virtual)
		c, trips := r.client("shop"), &atomic.Int64{}
		g := r.grant(request("mine", attemptA))
		r.gone(c, trips)
		before, began := trips.Load(), time.Now()
		var racing sync.WaitGroup
		for n := range 1000 {
			racing.Go(func() {
				m := &warifuv1.ClaimRequest{Consumer: "open", EventId: fmt.Sprint(n), AttemptId: attemptA}
				switch n % 3 {
				case 0:
					m.Wait = durationpb.New(20 * time.Second)
					fallthrough
				case 1:
					if res, err := c.Claim(t.Context(), m); err != nil || res.GetDecision() != warifuv1.Decision_DECISION_UNPROTECTED {
						t.Errorf("claim: %v, %v", res, err)
					}
				case 2:
					res, err := c.BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{m, request(m.GetEventId(), attemptB)}})
					if err != nil || res.GetResults()[0].GetClaim().GetDecision() != warifuv1.Decision_DECISION_UNPROTECTED ||
						!res.GetResults()[1].GetError().GetInfo().GetNotApplied() {
						t.Errorf("batch: %v, %v", res, err)
					}
				}
			})
		}
		racing.Wait()
		if sent := trips.Load() - before; sent > 1 || time.Since(began) > 2*time.Second {
			t.Errorf("%d trips were made, and all took %v", sent, time.Since(began))
		}
		_, err := c.Complete(t.Context(), &warifuv1.CompleteRequest{
			Consumer: "orders", EventId: "mine", AttemptId: attemptA, Fence: g.GetFence(), Completion: success(""),
		})
		mustFail(t, err, warifuv1.Reason_REASON_STORE_UNAVAILABLE)
		r.failing(nil)
		r.complete("mine", g, success("")) // it is asked, and closes
		if res, err := c.Claim(t.Context(), request("mine", attemptB)); err != nil || res.GetDecision() != warifuv1.Decision_DECISION_DUPLICATE {
			t.Errorf("after a completion: %v, %v", res, err)
		}
	})
}

// TestCompletionsKeepNoClaimsOut: completions wait for a store that is away, hold
// all slots there are, and no claim is refused for it.
func TestCompletionsKeepNoClaimsOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := setup(t, virtual)
		c := r.client("shop")
		r.gone(c, &atomic.Int64{})
		r.failing(func(ctx context.Context, _ storagetest.Call) storagetest.Fault {
			<-ctx.Done()
			return storagetest.Fault{After: storage.ErrUnknown}
		})
		var completions sync.WaitGroup
		for range 200 {
			completions.Go(func() {
				_, _ = c.Complete(t.Context(), &warifuv1.CompleteRequest{ // there is no store
					Consumer: "open", EventId: "e", AttemptId: attemptA, Fence: 1, Completion: success(""),
				})
			})
		}
		synctest.Wait()
		if used, slots := metric(t, r, "warifu_rpc_slots_used"), metric(t, r, "warifu_rpc_slots"); used < slots {
			t.Fatalf("completions hold %v slots of %v", used, slots)
		}
		slow := 0
		for n := range 100 {
			began := time.Now()
			res, err := c.Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "open", EventId: fmt.Sprint(n), AttemptId: attemptA})
			if err != nil || res.GetDecision() != warifuv1.Decision_DECISION_UNPROTECTED {
				t.Fatalf("claim %d: %v, %v", n, res, err)
			}
			if time.Since(began) > atOnce {
				slow++
			}
		}
		if slow > 1 {
			t.Errorf("%d claims waited for the store", slow)
		}
		completions.Wait()
	})
}

// TestRefusalsAreNotOpened: what is refused for another reason stays refused while
// the store is away, and what a probe is answered is never UNPROTECTED.
func TestRefusalsAreNotOpened(t *testing.T) {
	t.Parallel()
	past := time.Date(1999, 12, 1, 0, 0, 0, 0, time.UTC) // before the bubble's time, and long before the store's
	digest := func(v byte) []*warifuv1.Digest { return []*warifuv1.Digest{{Scheme: "raw", Value: []byte{v}}} }
	for name, row := range map[string]struct {
		first, then *warifuv1.ClaimRequest
		want        warifuv1.Decision
	}{
		"duplicate": {
			&warifuv1.ClaimRequest{AttemptId: attemptA, Record: success("")}, &warifuv1.ClaimRequest{AttemptId: attemptB},
			warifuv1.Decision_DECISION_DUPLICATE,
		},
		"in progress": {
			&warifuv1.ClaimRequest{AttemptId: attemptA}, &warifuv1.ClaimRequest{AttemptId: attemptB, Wait: durationpb.New(20 * time.Second)},
			warifuv1.Decision_DECISION_IN_PROGRESS,
		},
		"mismatch": {
			&warifuv1.ClaimRequest{AttemptId: attemptA, Digests: digest(1)}, &warifuv1.ClaimRequest{AttemptId: attemptB, Digests: digest(2)},
			warifuv1.Decision_DECISION_MISMATCH,
		},
		"too old": {nil, &warifuv1.ClaimRequest{AttemptId: attemptB, EventTime: timestamppb.New(past)}, warifuv1.Decision_DECISION_TOO_OLD},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := setup(t, virtual)
				c := r.client("shop")
				claim := func(m *warifuv1.ClaimRequest) *warifuv1.ClaimResponse {
					t.Helper()
					m.Consumer, m.EventId = "open", "e"
					res, err := c.Claim(t.Context(), m)
					if err != nil {
						t.Fatal(err)
					}
					return res
				}
				if row.first != nil {
					claim(row.first)
				}
				r.gone(c, &atomic.Int64{})
				if got := claim(row.then).GetDecision(); got != warifuv1.Decision_DECISION_UNPROTECTED {
					t.Errorf("while nobody knows: %v", got)
				}
				r.failing(nil)
				began := time.Now()
				time.Sleep(backWithin)
				if got := claim(row.then).GetDecision(); got != row.want {
					t.Errorf("the probe is answered %v, want %v", got, row.want)
				}
				if took := time.Since(began); took > backWithin {
					t.Errorf("the probe took %v: it waited for its key", took-backWithin)
				}
			})
		})
	}
	t.Run("refused before", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, refusedBefore)
	})
}

// refusedBefore: calls that nobody has to ask the store about.
func refusedBefore(t *testing.T) {
	began := time.Now()
	r := setup(t, virtual, func(c *server.Config) {
		var err error
		if c.Quotas, err = quota.New(quota.Config{Monotonic: func() time.Duration { return time.Since(began) }}); err != nil {
			t.Fatal(err)
		}
		c.QuotaDefaults = quota.Limits{Items: 2}
	})
	r.gone(r.client("shop"), &atomic.Int64{})
	valid := func() *warifuv1.ClaimRequest {
		return &warifuv1.ClaimRequest{Consumer: "open", EventId: uuid.NewString(), AttemptId: attemptA}
	}
	demand := func(key string, m *warifuv1.ClaimRequest, want warifuv1.Reason) {
		t.Helper()
		_, err := r.client(key).Claim(t.Context(), m)
		mustFail(t, err, want)
	}
	demand("revoked", valid(), warifuv1.Reason_REASON_UNAUTHENTICATED)
	demand("read only", valid(), warifuv1.Reason_REASON_PERMISSION_DENIED)
	unnamed := valid()
	unnamed.EventId = ""
	demand("shop", unnamed, warifuv1.Reason_REASON_INVALID_FIELD)
	batch := &warifuv1.BatchClaimRequest{}
	for range 500 {
		batch.Items = append(batch.Items, valid())
	}
	refused, opened := 0, 0
	for range 2 { // the burst, and what is over it
		res, err := r.client("shop").BatchClaim(t.Context(), batch)
		if err != nil {
			t.Fatal(err)
		}
		for _, item := range res.GetResults() {
			switch {
			case item.GetError().GetInfo().GetReason() == warifuv1.Reason_REASON_QUOTA_EXCEEDED:
				refused++
			case item.GetClaim().GetDecision() == warifuv1.Decision_DECISION_UNPROTECTED:
				opened++
			default:
				t.Fatalf("an item is answered %v", item)
			}
		}
	}
	if refused == 0 || opened == 0 {
		t.Errorf("%d items are refused for the quota and %d opened", refused, opened)
	}
}

// TestFlappingStore: a store that comes and goes is used while it is there, and
// nobody waits for it long while it is not.
func TestFlappingStore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := setup(t, virtual)
		c, began := r.client("shop"), time.Now()
		const up, down, rounds = 4 * time.Second, 3 * time.Second, 3
		there := func() bool { return time.Since(began)%(up+down) < up }
		r.failing(func(context.Context, storagetest.Call) storagetest.Fault {
			if there() {
				return storagetest.Fault{}
			}
			time.Sleep(300 * time.Millisecond)
			return storagetest.Fault{Before: storage.ErrUnavailable}
		})
		var mu sync.Mutex
		var claims sync.WaitGroup
		protected, possible, busy, most := 0, 0, 0, time.Duration(0)
		for n := range int(rounds * (up + down) / (50 * time.Millisecond)) {
			time.Sleep(50 * time.Millisecond)
			claims.Go(func() {
				at, was := time.Now(), there()
				res, err := c.Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "open", EventId: fmt.Sprint(n), AttemptId: attemptA})
				mu.Lock()
				defer mu.Unlock()
				most = max(most, time.Since(at))
				if was {
					possible++
				}
				switch d := res.GetDecision(); {
				case err == nil && d == warifuv1.Decision_DECISION_GRANTED:
					protected++
				case err != nil && info(t, err).GetReason() == warifuv1.Reason_REASON_OVERLOADED:
					busy++ // before it opened
				case err != nil || d != warifuv1.Decision_DECISION_UNPROTECTED:
					t.Errorf("claim %d: %v, %v", n, res, err)
				}
			})
		}
		claims.Wait()
		opened := metric(t, r, "warifu_breaker_opened_total")
		t.Logf("%d of %d claims that could be protected were, %d met a busy server; it opened %v times in %d rounds; the longest took %v", protected, possible, busy, opened, rounds, most)
		if opened != rounds {
			t.Errorf("it opened %v times in %d rounds", opened, rounds)
		}
		if protected*2 < possible || protected > possible {
			t.Errorf("%d claims were protected of %d that could be", protected, possible)
		}
		if busy > possible/10 {
			t.Errorf("%d claims met a busy server", busy)
		}
		if most > time.Second {
			t.Errorf("a claim took %v", most)
		}
	})
}
