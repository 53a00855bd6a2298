package reliability_test

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/google/uuid"

	"github.com/warifu/warifu/internal/poll"
)

const (
	upgradeServers = 2
	// upgradeSends are made while one server is replaced.
	upgradeSends = 400
	// upgradeDrain is for how long a server that was told to end answers on, so
	// that a load balancer can look away from it.
	upgradeDrain = "300ms"
	// exitSchema ends a server that finds an older schema than it needs.
	exitSchema = 6
)

// TestRollingUpgrade has two servers of the version before work on a PostgreSQL
// under load, migrates it, replaces one server after the other, and goes all the way
// back, the schema excepted. Clients that sit at a server until its /readyz looks
// away, and workers whose SDK knows nothing of this, go on meanwhile; nobody may see
// anything that one server of one version would not answer.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	fromEach(t, earlierVersions, func(t *testing.T, old *version) { //nolint:thelper // a subtest
		u := newUpgrade(t, old)
		s := newShop(t, fork(u.fleet.rng), u.replicas)
		defer s.wait()
		u.fleet.play(upgradeSends, u.migrateUnderLoad)
		for range times(1) {
			u.replaceAll(program)
			u.replaceAll(u.before.program)
			if t.Failed() {
				return
			}
		}
		u.fleet.encores(reachedSoon, noTrouble)
		s.wait()
		u.mustReplay()
		u.fleet.history.add(u.stored(u.fleet.history)...)
		u.fleet.history.mustBeLinear(t)
		u.fleet.history.mustHave(t, reachedSoon)
		u.fleet.history.mustNoticeSecondGrants(t)
		s.mustKeepPromises(u.cluster)
	})
}

// upgrade is a cluster of two versions of the program.
type upgrade struct {
	*cluster
	fleet  *fleet
	before *version
	ended  []int // runs that were told to end and did
}

// newUpgrade starts servers of the version before on a schema of theirs.
func newUpgrade(t *testing.T, old *version) *upgrade {
	t.Helper()
	u := &upgrade{cluster: newEmptyDatabase(t), fleet: newFleet(t), before: old}
	u.migrate(u.before.program)
	key := newCredential()
	u.fleet.seats = nil
	for _, name := range []string{"first", "second"}[:upgradeServers] {
		r := &replica{name: name, host: hostOn(t, key, named(t, u.url, name))}
		r.set("drain_delay", upgradeDrain)
		r.program = u.before.program
		r.connect()
		u.start(r)
		u.replicas = append(u.replicas, r)
		u.fleet.seats = append(u.fleet.seats, &r.seat)
	}
	return u
}

// migrateUnderLoad brings the schema up while servers of the version before use it.
func (u *upgrade) migrateUnderLoad() {
	if u.before.needsMigration(u.t) {
		u.mustRejectSchema()
	}
	u.migrate(program)
	u.migrate(u.before.program) // it accepts a newer schema
}

// mustRejectSchema expects the current server to exit on the unmigrated database.
func (u *upgrade) mustRejectSchema() {
	early := *u.replicas[0].host
	early.program = program
	p := early.launch()
	if code := p.MustAwaitExit(u.t); code != exitSchema {
		u.t.Errorf("a server on an older schema ends with %d, and not %d\n%s", code, exitSchema, p.Output())
	}
}

// replaceAll replaces one server after another under load, and has each version
// replay what was acknowledged by either.
func (u *upgrade) replaceAll(program string) {
	for _, r := range u.replicas {
		u.fleet.play(upgradeSends, func() { u.replace(r, program) })
		// What clients noted after their server had ended is settled.
		for _, run := range u.ended {
			u.fleet.history.died(run)
		}
	}
	u.mustReplay()
}

// replace ends a server as an orchestrator does, and starts another version of it.
func (u *upgrade) replace(r *replica, program string) {
	r.process.MustSignal(u.t, syscall.SIGTERM)
	r.awaitUnready()
	r.Lock() // clients look away; the SDK's do not
	defer r.Unlock()
	if code := r.process.MustAwaitExit(u.t); code != 0 {
		u.t.Errorf("%s ends with %d\n%s", r.name, code, r.process.Tail())
	}
	r.network.CloseIdleConnections()
	u.ended = append(u.ended, r.server)
	u.fleet.history.died(r.server)
	r.program = program
	u.start(r)
}

// awaitUnready looks at a server as a load balancer does, until it says that it is
// not ready, or is gone.
func (r *replica) awaitUnready() {
	r.t.Helper()
	client := &http.Client{Timeout: patience, Transport: r.network}
	poll.Eventually(r.t, r.name+" to fail its readiness check", func() bool {
		status, _ := exchange(r.t, client, r.process.url+"/readyz", "")
		return status == 0 || status == http.StatusServiceUnavailable
	})
}

// mustReplay claims, at every server, all events whose completion was acknowledged:
// each answer is that result. The history judges whether it is the right one.
func (u *upgrade) mustReplay() {
	u.t.Helper()
	var done []op
	for _, events := range u.fleet.history.all() {
		if e := anyOf(events, event.completes); e != nil {
			done = append(done, e.op)
		}
	}
	if len(done) == 0 {
		u.t.Error("no completion was acknowledged")
	}
	var asked sync.WaitGroup
	var next atomic.Int64
	for range fleetClients { // a server refuses crowds
		asked.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(done)); i = next.Add(1) - 1 {
				for _, r := range u.replicas {
					u.mustReplayAt(r, done[i])
				}
			}
		})
	}
	asked.Wait()
	u.t.Logf("%d events that were done were asked for at each of %d servers", len(done), len(u.replicas))
}

// mustReplayAt asks until a server answers: one that says that it is busy has not.
func (u *upgrade) mustReplayAt(r *replica, done op) {
	u.t.Helper()
	o := op{kind: claimCall, consumer: done.consumer, event: done.event, attempt: uuid.NewString()}
	ctx, cancel := context.WithTimeout(u.t.Context(), patience)
	defer cancel()
	for {
		call := u.fleet.history.now()
		got, err := send(ctx, r.client, o)
		end := u.fleet.history.now()
		switch {
		case err == nil && got.verdict == notApplied && ctx.Err() == nil:
			continue
		case err != nil || got.verdict != "DUPLICATE":
			u.t.Errorf("%s: an acknowledged completion of %s is answered %+v, %v", r.name, done.event, got, err)
		default:
			u.fleet.history.add(event{fleetClients, o, got, call, end, r.server})
		}
		return
	}
}

func anyOf(events []event, is func(event) bool) *event {
	for i := range events {
		if is(events[i]) {
			return &events[i]
		}
	}
	return nil
}
