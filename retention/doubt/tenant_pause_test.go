package doubt_test

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// The Notifier posts a message to a tenant's webhook for each claim in doubt (one that lost its lease
// and waits for an operator). Status.Pending counts the undelivered ones.
func TestStatus410PausesDeliveriesUntilTheWebhookIsSaved(t *testing.T) {
	t.Parallel()
	w, receiver, other := newFixture(t), newTenantReceiver(t, 1), newTenantReceiver(t, 2)
	var requests atomic.Int32
	receiver.respond.Store(new(func(*http.Request, *doubt.Event) int { requests.Add(1); return http.StatusGone }))
	w.putNewClaimsInDoubt(t, 1, "before-", 5)
	stop := startNotifier(t, w.notifierConfig("server-1", receiver, other))
	w.awaitStatus(t, receiver, "the pause", func(s doubt.Status) bool { return s.PausedAt != 0 && s.FailingSince != 0 && s.Pending == 5 })

	// The pause outlasts the server. All 5 + 3 claims stay pending, and another tenant is unaffected.
	stop()
	startNotifier(t, w.notifierConfig("server-2", receiver, other))
	w.putNewClaimsInDoubt(t, 1, "during-", 3)
	w.putNewClaimsInDoubt(t, 2, "other-", 2)
	w.clock.Advance(30 * 24 * time.Hour)
	now := claim.FromTime(w.clock.Now())
	w.awaitStatus(t, receiver, "the new claims to be counted", func(s doubt.Status) bool { return s.PausedAt != 0 && s.Pending == 8 && s.CheckedAt == now })
	other.awaitEvents(t, 2)
	if n := requests.Load(); n != 1 {
		t.Errorf("the receiver got %d requests, want only the first", n)
	}

	// Saving the webhook raises its version.
	receiver.respondWith(http.StatusOK)
	receiver.mu.Lock()
	receiver.Webhook.Version++
	receiver.mu.Unlock()
	receiver.awaitEvents(t, 8)
	w.awaitStatus(t, receiver, "the pause to end", func(s doubt.Status) bool { return s.Pending == 0 && s.PausedAt == 0 && s.FailingSince == 0 })
}

// slowNetwork answers each request with 200 after its port's delay, over in-memory connections.
func slowNetwork(t *testing.T, delays map[string]time.Duration, requests map[string]*atomic.Int32) doubt.Network {
	t.Helper()
	return doubt.Network{Allow: []string{"127.0.0.1"}, Dial: func(_ context.Context, _, address string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer server.Close() //nolint:errcheck // a pipe
			req, err := http.ReadRequest(bufio.NewReader(server))
			if err != nil {
				return
			}
			_, _ = io.Copy(io.Discard, req.Body)
			requests[address].Add(1)
			if backoff.Sleep(t.Context(), delays[address]) == nil {
				_, _ = io.WriteString(server, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
			}
		}()
		return client, nil
	}}
}

// Two servers run. The slow receiver must get each message once, so a long request must not
// cost its server the tenant's delivery lease.
func TestSlowReceiverHasFifteenSecondsAndGetsNoDuplicates(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		delay    time.Duration
		accepted bool
	}{{15*time.Second - time.Millisecond, true}, {15*time.Second + time.Millisecond, false}} {
		synctest.Test(t, func(t *testing.T) {
			const slow, fast, claims = "127.0.0.1:1", "127.0.0.1:2", 5
			clock := storagetest.NewClock(time.Now())
			w := newFixtureOn(t, clock, storagetest.NewModel(clock.Now, time.Hour), storagetest.NewRegistryModel(time.Now)) // leases run on virtual time
			w.putNewClaimsInDoubt(t, 1, "slow-", claims)
			var receivers []doubt.Receiver
			for i, address := range []string{slow, fast} {
				hook := registry.Webhook{ID: registry.NewID(), URL: "http://" + address, Secret: webhook.NewSecretText()}
				receivers = append(receivers, doubt.Receiver{Tenant: claim.TenantID(i + 1), Webhook: hook})
			}
			requests := map[string]*atomic.Int32{slow: {}, fast: {}}
			for _, owner := range []string{"server-1", "server-2"} {
				startNotifier(t, doubt.NotifierConfig{
					Store: w.store, Registry: w.registry, Owner: owner, Clock: time.Now, Pause: backoff.Sleep,
					Network: slowNetwork(t, map[string]time.Duration{slow: c.delay}, requests), Receivers: func() []doubt.Receiver { return receivers },
				})
			}
			time.Sleep(time.Second)
			w.putNewClaimsInDoubt(t, 2, "fast-", claims)
			time.Sleep(2 * doubt.NotifierPeriodDefault)
			if n := requests[fast].Load(); n != claims {
				t.Errorf("the fast receiver got %d requests during the slow one's first, want 5", n)
			}
			time.Sleep(2 * webhook.AttemptTimeout) // one request, then four at once
			status, err := doubt.ReadStatus(t.Context(), w.registry, &receivers[0])
			if err != nil || (status.Pending == 0) != c.accepted || (status.FailingSince == 0) != c.accepted || c.accepted && requests[slow].Load() != claims {
				t.Errorf("delay %v: %d requests, status %+v, error %v; want accepted: %v (5 requests, nothing pending or failing)", c.delay, requests[slow].Load(), status, err, c.accepted)
			}
		})
	}
}
