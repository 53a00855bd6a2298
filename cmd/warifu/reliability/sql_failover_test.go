package reliability_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
	"uuid"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage/sqlstore/pgtest"
)

// replicatedInstallation is two servers on a PostgreSQL primary with one standby.
type replicatedInstallation struct {
	*installation
	primary, standby *pgtest.Server
	pooler           *pgtest.Pooler // nil: the store's URL names both hosts
	servers          []*process
	clients          []*tenantClient // one for each server
}

// newReplicatedInstallation starts the servers and creates the tenant acme. With pooled, they connect
// through PgBouncer.
func newReplicatedInstallation(t *testing.T, pooled bool, configure ...func(*host)) *replicatedInstallation {
	t.Helper()
	closeAtEnd := func(c io.Closer, err error) {
		noError(t, err)
		t.Cleanup(func() { noError(t, c.Close()) })
	}
	db := newEmptyDatabase(t)
	r := &replicatedInstallation{primary: db.database}
	var err error
	r.standby, err = r.primary.NewStandby(t.Context())
	closeAtEnd(r.standby, err)
	url := strings.Replace(db.url, r.primary.Addr(), r.standby.Addr()+","+r.primary.Addr(), 1)
	if pooled {
		r.pooler, err = r.primary.NewPooler(t.Context())
		closeAtEnd(r.pooler, err)
		url = r.pooler.URL(db.url)
	}
	r.installation = newInstallation(t, url, 2)
	for _, h := range r.hosts {
		h.set("store_conns", "6")
		for _, change := range configure {
			change(h)
		}
	}
	r.run("migrate", "up", "--store", url)
	r.servers = r.bootstrapAndStart()
	r.change("tenants", "create", "acme")
	r.clients = r.clientsWith(r.issueKey("create", "--tenant", "acme", "--scope", "claim"))
	return r
}

// clientsWith returns a client for each server once that accepts the key.
func (r *replicatedInstallation) clientsWith(key createdKey) (clients []*tenantClient) {
	for _, p := range r.servers {
		clients = append(clients, p.clientWithKey(newKeyRef(key.Secret)))
	}
	awaitGrants(clients)
	return clients
}

// awaitGrants waits for a registry change to reach each client's server.
func awaitGrants(clients []*tenantClient) {
	for _, c := range clients {
		poll.Eventually(c.t, "a new event is granted", func() bool { _, err := c.claimNew("orders"); return err == nil })
	}
}

// failOver replaces the primary with the stopped standby.
func (r *replicatedInstallation) failOver() {
	noError(r.t, errors.Join(r.primary.Kill(), r.standby.Start(), r.standby.Promote(r.t.Context())))
	if r.pooler != nil {
		noError(r.t, r.pooler.Redirect(r.t.Context(), r.standby))
	}
}

// ackLedger records the responses that clients got, independently of the database.
type ackLedger struct {
	t       *testing.T
	clients []*tenantClient
	// repeatedTimeouts counts the unknown outcomes of operations that already had one.
	repeatedTimeouts, completions atomic.Int64
	results                       sync.Map // event ID to acknowledged result
}

// resend sends o to the servers in turn until one decides.
func (l *ackLedger) resend(ctx context.Context, o op) reply {
	ctx, cancel := context.WithTimeout(ctx, 2*waitTimeout)
	defer cancel()
	timedOut := false
	for n := int(o.attempt[0]); ctx.Err() == nil; n++ {
		got, err := send(ctx, l.clients[n%len(l.clients)], o)
		switch {
		case err != nil:
			return reply{verdict: err.Error()}
		case got.verdict == unknown:
			if timedOut {
				l.repeatedTimeouts.Add(1)
			}
			timedOut = true
		case got.verdict != notApplied:
			return got
		}
		time.Sleep(10 * pollInterval)
	}
	return reply{verdict: unknown}
}

// want checks the decision on o. After a failure it sends nothing: if the servers
// are down, each remaining event would otherwise wait out its own deadline.
func (l *ackLedger) want(ctx context.Context, o op, verdict, body string) reply {
	if l.t.Failed() {
		return reply{}
	}
	got := l.resend(ctx, o)
	if got.verdict != verdict || got.body != body {
		l.t.Errorf("%v: got %+v, want %s %s", o, got, verdict, body)
	}
	return got
}

func newAttempt(event string) op {
	return op{kind: claimCall, consumer: "orders", event: event, attempt: uuid.New().String()}
}

// process handles one event, with a redelivery while it is in progress.
func (l *ackLedger) process(ctx context.Context) { l.complete(ctx, l.begin(ctx)) }

// begin claims a new event and redelivers it. It returns the granted attempt.
func (l *ackLedger) begin(ctx context.Context) op {
	o := newAttempt(uuid.New().String())
	o.fence = l.want(ctx, o, "GRANTED", "").fence
	l.want(ctx, newAttempt(o.event), "IN_PROGRESS", "")
	return o
}

func (l *ackLedger) complete(ctx context.Context, o op) {
	o.kind, o.body = completeCall, o.attempt
	l.want(ctx, o, "OK", "")
	l.results.Store(o.event, o.body)
	l.completions.Add(1)
}

// The synchronous standby goes down twice under load, which blocks commits. The first time it
// restarts, and the second time it replaces the primary.
func TestSynchronousFailoverLosesNoAcknowledgedCompletion(t *testing.T) {
	t.Parallel()
	for name, pooled := range map[string]bool{"direct": false, "pgbouncer": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inst := newReplicatedInstallation(t, pooled)
			noError(t, inst.primary.RequireStandby(t.Context()))
			// `warifu doctor` checks the database's setup, and must pass before and after the failover.
			inst.run("doctor", "--store", inst.store)

			const workers = 8
			acks := &ackLedger{t: t, clients: inst.clients}
			var stop atomic.Bool
			var load sync.WaitGroup
			t.Cleanup(load.Wait)
			for range workers {
				load.Go(func() {
					for !stop.Load() && !t.Failed() {
						acks.process(t.Context())
					}
				})
			}
			advance := func(what string, counter *atomic.Int64, by int) {
				until := counter.Load() + int64(by)
				poll.Eventually(t, what, func() bool { return counter.Load() >= until || t.Failed() })
			}
			for _, repair := range []func(){func() { noError(t, inst.standby.Start()) }, inst.failOver} {
				advance("events complete", &acks.completions, soakScaled(100))
				// The workers may all be at redeliveries, which only read and so have no unknown
				// outcome. A completion always writes, even while the circuit breaker is open.
				granted := acks.begin(t.Context())
				noError(t, inst.standby.Kill())
				load.Go(func() { acks.complete(t.Context(), granted) })
				advance("a resend times out too", &acks.repeatedTimeouts, 1)
				repair()
			}
			advance("events complete on the new primary", &acks.completions, soakScaled(100))
			stop.Store(true)
			load.Wait()

			// Every acknowledged completion must be replayed with its result.
			for event, result := range acks.results.Range {
				acks.want(t.Context(), newAttempt(event.(string)), "DUPLICATE", result.(string))
			}
			t.Logf("%d completions, %d repeated timeouts", acks.completions.Load(), acks.repeatedTimeouts.Load())
			for _, p := range inst.servers {
				if !strings.Contains(p.metrics(), "\nwarifu_history_lost_total 0\n") {
					t.Errorf("a lossless failover was reported as a loss:\n%s", p.Tail())
				}
			}
			inst.run("doctor", "--store", inst.store)
		})
	}
}

// The standby misses 50 completions and a key revocation, and is then promoted. The servers must raise
// a finding, which is a problem report for operators. By default, the lost events must
// also be refused until an operator accepts the loss.
func TestLossyFailoverIsReportedAndKeepsRevocations(t *testing.T) {
	t.Parallel()
	for _, policy := range []string{"alert", "default"} {
		t.Run(policy, func(t *testing.T) {
			t.Parallel()
			// The default case also goes through PgBouncer.
			inst := newReplicatedInstallation(t, policy == "default", func(h *host) {
				if policy != "default" {
					h.set("on_history_loss", policy)
				}
			})
			leaked := inst.issueKey("create", "--tenant", "acme", "--scope", "claim")
			revoked := inst.clientsWith(leaked)
			rejected := func(c *tenantClient) bool {
				_, err := c.claimNew("orders")
				return connect.CodeOf(err) == connect.CodeUnauthenticated
			}
			noError(t, inst.primary.Await(t.Context(), "EXISTS (SELECT FROM pg_stat_replication WHERE replay_lsn >= pg_current_wal_flush_lsn())"))
			noError(t, inst.standby.Kill())

			acks := &ackLedger{t: t, clients: inst.clients}
			for range 50 {
				acks.process(t.Context())
			}
			inst.change("keys", "revoke", leaked.Key.ID, "--tenant", "acme")
			poll.Eventually(t, "both servers reject the key", func() bool { return rejected(revoked[0]) && rejected(revoked[1]) })
			inst.failOver()

			if policy == "default" {
				acks.wantRestored()
			}
			for i, p := range inst.servers {
				poll.Eventually(t, "the server reports the loss and reloads its keys", func() bool {
					m := p.metrics()
					return strings.Contains(m, "\nwarifu_history_lost_total 1\n") && !strings.Contains(m, "\nwarifu_registry_restored_total 0\n")
				})
				if !rejected(revoked[i]) {
					t.Errorf("server %d accepts the revoked key after the failover", i)
				}
			}
			var findings string
			poll.Eventually(t, "there is a finding", func() bool {
				findings = string(inst.run("findings", "list", "-o", "json"))
				return strings.Contains(findings, "history_lost")
			})
			if strings.Count(findings, "history_lost") != 1 || !strings.Contains(findings, `from`) || !strings.Contains(findings, `until`) {
				t.Errorf("want one finding with the interval: %s", findings)
			}
			newTerminal(t, currentProgram).mustFail("new_timeline", "doctor", "--store", inst.store)
			if policy == "default" {
				inst.change("restore", "accept")
				awaitGrants(inst.clients)
			}
			acks.process(t.Context())
		})
	}
}

// wantRestored redelivers every event to every server until it is refused as
// RESTORED. No send before that may get a decision.
func (l *ackLedger) wantRestored() {
	for event := range l.results.Range {
		for _, c := range l.clients {
			o := newAttempt(event.(string))
			poll.Eventually(l.t, fmt.Sprint(o, " is refused as RESTORED"), func() bool {
				res, err := c.Claim(l.t.Context(), o.claim())
				if err == nil {
					l.t.Fatalf("a lost event got %v, want RESTORED", res)
				}
				return reasonOf(err) == warifuv1.Reason_REASON_RESTORED
			})
		}
	}
}

// The frozen server's own commits all survive, so it learns of the loss only from the other's mark.
func TestServerThatMissedALossGrantsNoLostEvent(t *testing.T) {
	t.Parallel()
	inst := newReplicatedInstallation(t, false)
	inst.servers[1].MustSignal(t, syscall.SIGSTOP)
	noError(t, inst.primary.Await(t.Context(), "EXISTS (SELECT FROM pg_stat_replication WHERE replay_lsn >= pg_current_wal_flush_lsn())"))
	noError(t, inst.standby.Kill())
	acks := &ackLedger{t: t, clients: inst.clients[:1]}
	for range 5 {
		acks.process(t.Context())
	}
	inst.failOver()
	acks.wantRestored()
	inst.servers[1].MustSignal(t, syscall.SIGCONT)
	acks.clients = inst.clients[1:]
	acks.wantRestored()
}
