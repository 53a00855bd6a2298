package reliability_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http/httptest"
	"testing"
	"time"
	"uuid"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/sqlstore"
)

const (
	clockRounds = 2
	clockSends  = 300 // per round
)

// clockShifts are the errors of the servers' clocks.
var clockShifts = [replicaCount]time.Duration{-10 * time.Minute, 0, 10 * time.Minute}

// Leases follow the database's clock, so they expire at the same time for all servers, and the
// history stays linearizable. The servers run in this process, because a separate process would
// use the machine's clock.
func TestServerClockSkewDoesNotAffectLeases(t *testing.T) {
	t.Parallel()
	clients := newRandomClients(t)
	c := newDatabase(t)
	c.startSkewedServers()
	clients.slots = nil
	for _, r := range c.replicas {
		clients.slots = append(clients.slots, &r.serverSlot)
	}
	workers := startWorkerPool(t, forkRandom(clients.rng), c.replicas)
	defer workers.drain()
	for range soakScaled(clockRounds) {
		// checkLeaseTiming runs in the middle of each round, in place of a fault.
		clients.runRound(clockSends, func() { c.checkLeaseTiming(clients.rng) })
	}
	clients.runUntilSeen(commonResponses, noFault)
	workers.drain()
	clients.history.add(c.storedAsLookups(clients.history)...)
	clients.history.requireLinearizable(t)
	clients.history.requireResponses(t, commonResponses)
	workers.requireGuarantees(c)
}

func (c *cluster) startSkewedServers() {
	c.t.Helper()
	key := newCredential()
	for i, shift := range clockShifts {
		r := &replica{name: fmt.Sprintf("replica at %v", shift), host: &host{t: c.t, key: key.text}}
		address := c.runShifted(key.key, shift)
		r.address.Store(&address)
		r.connect()
		r.server = i
		c.replicas = append(c.replicas, r)
	}
}

// runShifted runs a server with a wrong clock until the test ends, and returns its address.
func (c *cluster) runShifted(key tenant.Key, shift time.Duration) (address string) {
	c.t.Helper()
	start := time.Now()
	store, err := sqlstore.Open(c.t.Context(), sqlstore.Config{URL: c.url, Monotonic: func() time.Duration { return time.Since(start) }})
	if err != nil {
		c.t.Fatal(err)
	}
	table, err := tenant.NewTable([]tenant.Config{{ID: shopID, Name: "shop", Strict: true, Keys: []tenant.Key{key}, Consumers: []tenant.ConsumerConfig{
		{Name: regrantConsumer, Window: 4 * time.Hour}, {Name: holdConsumer, Window: 4 * time.Hour, Hold: true},
	}}})
	if err != nil {
		c.t.Fatal(err)
	}
	srv, err := server.New(server.Config{
		Store: store, Directory: tenant.NewDirectory(table), Logger: slog.New(slog.DiscardHandler),
		Clock: func() time.Time { return time.Now().Add(shift) },
	})
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- srv.Run(ctx) }()
	front := httptest.NewServer(srv.Handler())
	c.t.Cleanup(func() {
		front.Close()
		cancel()
		if err := <-ended; err != nil {
			c.t.Errorf("Run returned %v, want nil", err)
		}
		if err := store.Close(); err != nil {
			c.t.Errorf("close a store: %v", err)
		}
	})
	poll.Eventually(c.t, "the server is ready", func() bool { return srv.Ready(ctx) == nil })
	return front.Listener.Addr().String()
}

// checkLeaseTiming has one server grant a short lease. Every server must report the same
// remaining time, and none may grant a takeover before the lease has expired.
func (c *cluster) checkLeaseTiming(rng *rand.Rand) {
	c.t.Helper()
	const lease = 4 * time.Second // outlasts four calls on a busy machine
	order := rng.Perm(replicaCount)
	claimAt := func(i int, attempt string) (*warifuv1.ClaimResponse, time.Time) {
		c.t.Helper()
		m, err := c.replicas[i].client.Claim(c.t.Context(), &warifuv1.ClaimRequest{
			Consumer: regrantConsumer, EventId: fmt.Sprint("handed over by ", order, " ", c.runs), AttemptId: attempt, Lease: durationpb.New(lease),
		})
		if err != nil {
			c.t.Fatal(err)
		}
		return m, time.Now()
	}
	c.runs++
	holder, rival := uuid.New().String(), uuid.New().String()
	start := time.Now()
	first, granted := claimAt(order[0], holder)
	for _, i := range order {
		again, _ := claimAt(i, holder)
		left := again.GetGrant().GetLeaseRemaining().AsDuration()
		if left > lease || left < lease-time.Since(start) || again.GetGrant().GetFence() != first.GetGrant().GetFence() {
			c.t.Errorf("%s: %v of a %v lease remains after %v, want the difference and the same fence: %v", c.replicas[i].name, left, lease, time.Since(start), again)
		}
	}
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for i := 0; ; i++ {
		r := c.replicas[order[i%replicaCount]]
		m, at := claimAt(order[i%replicaCount], rival)
		if g := m.GetGrant(); g != nil {
			if at.Sub(start) < lease || g.GetTakeover() != warifuv1.Takeover_TAKEOVER_LEASE_LAPSED || g.GetFence() <= first.GetGrant().GetFence() {
				c.t.Errorf("%s granted a takeover at %v, with the first grant at %v; want it after the lease, with a higher fence: %v", r.name, at.Sub(start), granted.Sub(start), m)
			}
			return
		}
		if at.Sub(granted) > lease+waitTimeout {
			c.t.Fatalf("%s grants no takeover long after the lease expired: %v", r.name, m)
		}
		<-ticker.C
	}
}
