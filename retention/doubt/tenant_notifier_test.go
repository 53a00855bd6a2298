package doubt_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// A claim in doubt has lost its lease and waits for an operator. The Notifier searches the store for
// such claims, and posts one message for each to the tenant's own webhook.

// tenantReceiver is a tenant's webhook receiver. It checks that each message is signed with the tenant's own secret.
type tenantReceiver struct {
	doubt.Receiver
	respond atomic.Pointer[func(*http.Request, *doubt.Event) int]

	mu       sync.Mutex
	accepted map[string]int // by event ID
}

func newTenantReceiver(t *testing.T, id claim.TenantID) *tenantReceiver {
	t.Helper()
	tm := &tenantReceiver{accepted: map[string]int{}}
	secret, name := webhook.NewSecretText(), fmt.Sprint("team-", id)
	key, _ := base64.StdEncoding.DecodeString(strings.TrimPrefix(secret, "whsec_"))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		mac := hmac.New(sha256.New, key)
		_, _ = fmt.Fprintf(mac, "%s.%s.%s", r.Header.Get("Webhook-Id"), r.Header.Get("Webhook-Timestamp"), body)
		var e doubt.Event
		if json.Unmarshal(body, &e) != nil || e.Data.Tenant != name || e.Data.TenantID != "" ||
			r.Header.Get("Webhook-Signature") != "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)) {
			t.Errorf("%s got %s with headers %v, want its own signed message without a tenant ID", name, body, r.Header)
		}
		if status := (*tm.respond.Load())(r, &e); status != http.StatusOK {
			w.WriteHeader(status)
			return
		}
		tm.mu.Lock()
		defer tm.mu.Unlock()
		tm.accepted[e.Data.EventID]++
	}))
	t.Cleanup(server.Close)
	tm.Receiver = doubt.Receiver{Tenant: id, Name: name, Webhook: registry.Webhook{ID: registry.NewID(), URL: server.URL, Secret: secret}}
	tm.respondWith(http.StatusOK)
	return tm
}

func (tm *tenantReceiver) respondWith(status int) {
	tm.respond.Store(new(func(*http.Request, *doubt.Event) int { return status }))
}

func (tm *tenantReceiver) counts() (events, messages int) {
	tm.mu.Lock()
	defer tm.mu.Unlock()
	for _, n := range tm.accepted {
		messages += n
	}
	return len(tm.accepted), messages
}

func (tm *tenantReceiver) awaitEvents(t *testing.T, want int) {
	t.Helper()
	poll.Eventually(t, fmt.Sprint(tm.Name, " to accept ", want, " claims"), func() bool { events, _ := tm.counts(); return events == want })
}

// putNewClaimsInDoubt puts n claims of a tenant in doubt.
func (w *fixture) putNewClaimsInDoubt(t *testing.T, tenant claim.TenantID, prefix string, n int) []claim.Record {
	t.Helper()
	reqs := make([]claim.Request, n)
	for i := range reqs {
		reqs[i] = request(fmt.Sprint(prefix, i), holdPolicy)
		reqs[i].Key.Tenant = tenant
	}
	records := w.claim(t, reqs...)
	w.clock.Advance(lease)
	for i := range records {
		records[i] = w.swap(t, claim.PutInDoubt, &records[i])
	}
	return records
}

func (w *fixture) swap(t *testing.T, kind claim.SwapKind, r *claim.Record) claim.Record {
	t.Helper()
	found, err := w.store.Replace(t.Context(), []claim.Swap{claim.NewSwap(kind, r, nil)})
	if err != nil || !found[0].Applied {
		t.Fatalf("Replace = %+v, %v; want it applied", found, err)
	}
	return found[0].Record
}

func (w *fixture) notifierConfig(owner string, teams ...*tenantReceiver) doubt.NotifierConfig {
	return doubt.NotifierConfig{
		Store: w.store, Registry: w.registry, Network: doubt.Network{Allow: []string{"127.0.0.1"}}, Owner: owner, Clock: w.clock.Now,
		Pause: func(ctx context.Context, d time.Duration) error {
			return backoff.Sleep(ctx, min(d, 20*time.Millisecond))
		},
		Receivers: func() (all []doubt.Receiver) {
			for _, tm := range teams {
				tm.mu.Lock()
				all = append(all, tm.Receiver)
				tm.mu.Unlock()
			}
			return all
		},
	}
}

func startNotifier(t *testing.T, cfg doubt.NotifierConfig) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = doubt.NewNotifier(cfg).Run(ctx) })
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}

func (w *fixture) awaitStatus(t *testing.T, tm *tenantReceiver, what string, ok func(doubt.Status) bool) {
	t.Helper()
	poll.Eventually(t, what, func() bool {
		s, err := doubt.ReadStatus(t.Context(), w.registry, &tm.Receiver)
		return err == nil && s.CheckedAt != 0 && ok(s)
	})
}

func TestAStuckReceiverDelaysNoOtherAndLosesNothing(t *testing.T) {
	t.Parallel()
	w, stuck, healthy := newFixture(t), newTenantReceiver(t, 1), newTenantReceiver(t, 2)
	firstRequest, recovered := make(chan struct{}, 1), make(chan struct{})
	stuck.respond.Store(new(func(r *http.Request, _ *doubt.Event) int {
		select {
		case firstRequest <- struct{}{}:
		default:
		}
		select {
		case <-recovered:
			return http.StatusOK
		case <-r.Context().Done():
			return http.StatusGatewayTimeout
		}
	}))
	w.putNewClaimsInDoubt(t, 1, "flood-", 10_000)
	w.clock.Advance(time.Hour) // old enough that a finished search would not return to them
	startNotifier(t, w.notifierConfig("server-1", stuck, healthy))
	<-firstRequest
	w.putNewClaimsInDoubt(t, 2, "few-", 3)
	healthy.awaitEvents(t, 3)
	if events, _ := stuck.counts(); events != 0 || w.pendingOutboxRows(t) != 0 {
		t.Errorf("the stuck receiver accepted %d claims and the operator's outbox has %d rows, want 0 and 0", events, w.pendingOutboxRows(t))
	}
	close(recovered)
	stuck.awaitEvents(t, 10_000)
	if _, messages := stuck.counts(); messages != 10_000 {
		t.Errorf("sent %d messages, want each of the 10,000 once", messages)
	}
}

// crashable is a registry that a crashed server cannot reach.
type crashable struct {
	registry.Registry
	crashed atomic.Bool
}

func (c *crashable) Unlease(ctx context.Context, name string, fence claim.Fence) error {
	if c.crashed.Load() {
		return context.Canceled
	}
	return c.Registry.Unlease(ctx, name, fence)
}

func (c *crashable) PutNote(ctx context.Context, name string, doc []byte, ttl time.Duration) error {
	if c.crashed.Load() {
		return context.Canceled
	}
	return c.Registry.PutNote(ctx, name, doc, ttl)
}

func TestDeliveriesSurviveAnOutageAndACrash(t *testing.T) {
	t.Parallel()
	w, receiver := newFixture(t), newTenantReceiver(t, 1)
	first, reg := w.notifierConfig("server-1", receiver), &crashable{Registry: w.registry}
	first.Registry = reg
	stop := startNotifier(t, first)
	// Two claims are delivered normally.
	early := w.putNewClaimsInDoubt(t, 1, "early-", 2)
	w.awaitStatus(t, receiver, "the first deliveries", func(s doubt.Status) bool { return s.Pending == 0 && s.DeliveredAt != 0 })
	receiver.awaitEvents(t, 2)

	// Ten more wait through a long outage of the receiver, and then the server crashes.
	receiver.respondWith(http.StatusServiceUnavailable)
	late := w.putNewClaimsInDoubt(t, 1, "late-", 10)
	w.clock.Advance(30 * 24 * time.Hour)
	w.awaitStatus(t, receiver, "the failure to show", func(s doubt.Status) bool {
		return s.Pending == 10 && s.FailingSince != 0 && strings.Contains(s.Error, "503") && s.Through >= early[0].EndedAt
	})
	reg.crashed.Store(true)
	stop()

	// An operator discards one of the ten. Another server sends the other nine, so 2 + 9 arrive in all.
	w.swap(t, claim.Forget, &late[0])
	// A request of the crashed server may still be on its way, so only the second server's succeed.
	receiver.Webhook.URL += "/second"
	receiver.respond.Store(new(func(r *http.Request, _ *doubt.Event) int {
		if r.URL.Path != "/second" {
			return http.StatusServiceUnavailable
		}
		return http.StatusOK
	}))
	startNotifier(t, w.notifierConfig("server-2", receiver))
	w.clock.Advance(time.Minute)
	w.awaitStatus(t, receiver, "the failure to clear", func(s doubt.Status) bool { return s.Pending == 0 && s.FailingSince == 0 && s.Error == "" })
	if events, messages := receiver.counts(); events != 11 || messages != 11 {
		t.Errorf("got %d messages for %d claims, want 11 for 11", messages, events)
	}
}

func TestRefusedMessagesHoldUpNoOthers(t *testing.T) {
	t.Parallel()
	w, receiver := newFixture(t), newTenantReceiver(t, 1)
	receiver.respond.Store(new(func(_ *http.Request, e *doubt.Event) int {
		if strings.HasPrefix(e.Data.EventID, "poison") {
			return http.StatusBadRequest
		}
		return http.StatusOK
	}))
	w.putNewClaimsInDoubt(t, 1, "poison-", 9)
	w.putNewClaimsInDoubt(t, 1, "good-", 5)
	w.clock.Advance(time.Hour)
	startNotifier(t, w.notifierConfig("server-1", receiver))
	startNotifier(t, w.notifierConfig("server-2", receiver))
	w.awaitStatus(t, receiver, "the others to be delivered", func(s doubt.Status) bool { return s.Pending == 9 })

	// A changed webhook gets only what is pending.
	moved := newTenantReceiver(t, 1)
	receiver.mu.Lock()
	receiver.Webhook.URL, receiver.Webhook.Secret = moved.Webhook.URL, moved.Webhook.Secret
	receiver.mu.Unlock()
	w.awaitStatus(t, receiver, "the rest to be delivered", func(s doubt.Status) bool { return s.Pending == 0 })
	_, before := receiver.counts()
	if _, after := moved.counts(); before != 5 || after != 9 {
		t.Errorf("the old URL accepted %d messages and the new one %d, want 5 and 9", before, after)
	}
}

// The receiver fails the "a" and "b" messages. The notifier's pause never ends, so the 50 "c"
// messages must arrive in the first round.
func TestOneRoundGetsPastRefusedMessages(t *testing.T) {
	t.Parallel()
	w, receiver := newFixture(t), newTenantReceiver(t, 1)
	receiver.respond.Store(new(func(_ *http.Request, e *doubt.Event) int {
		return map[byte]int{'a': http.StatusBadRequest, 'b': http.StatusInternalServerError, 'c': http.StatusOK}[e.Data.EventID[0]]
	}))
	for _, prefix := range []string{"a", "b", "c"} {
		w.putNewClaimsInDoubt(t, 1, prefix, 50)
	}
	cfg := w.notifierConfig("server-1", receiver)
	cfg.Pause = func(ctx context.Context, _ time.Duration) error { <-ctx.Done(); return ctx.Err() }
	startNotifier(t, cfg)
	receiver.awaitEvents(t, 50)
}

// The watermark (Status.Through) is the time up to which all claims in doubt were delivered.
// It stays behind the clock, because a write that puts a claim in doubt can commit late.
func TestWatermarkStaysAtLeastAMinuteBehindTheLastSearch(t *testing.T) {
	t.Parallel()
	w, receiver := newFixture(t), newTenantReceiver(t, 1)
	receiver.Webhook.OmitEventIDs = true
	startNotifier(t, w.notifierConfig("server-1", receiver))
	w.awaitStatus(t, receiver, "a search", func(doubt.Status) bool { return true })
	w.clock.Advance(time.Hour)
	now := claim.FromTime(w.clock.Now())
	w.awaitStatus(t, receiver, "another search", func(s doubt.Status) bool { return s.CheckedAt == now })
	if s, _ := doubt.ReadStatus(t.Context(), w.registry, &receiver.Receiver); now.Sub(s.Through) < time.Minute {
		t.Errorf("the watermark is %v behind, want at least 1m", now.Sub(s.Through))
	}
	w.putNewClaimsInDoubt(t, 1, "omitted-", 2)
	poll.Eventually(t, "two messages without event IDs", func() bool { events, messages := receiver.counts(); return events == 1 && messages == 2 })
}
