package reliability_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

const (
	leaseLength = time.Hour

	killedServers = 2 // independent servers, tested in parallel
	killClients   = 6 // per server
	// killAfterMax bounds the random number of calls before each kill.
	killAfterMax = 120
	// One start in earlyKillEvery is killed during startup, within earlyKillMax.
	earlyKillEvery = 6
	earlyKillMax   = 150 * time.Millisecond
)

// The test kills a server at random moments under load, and restarts it on the same data.
// Each client has its own keys, and checks every response against the model of the contract.
// No acknowledged write may be lost, a resend must get a definite response, and other
// attempts must be refused.
func TestAcknowledgedWritesSurviveServerKill(t *testing.T) {
	t.Parallel()
	for i := range killedServers {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			k := &killTest{t: t, host: newHost(t), rng: newRandom(t), history: newHistory()}
			k.run(quickOrSoak(4, 192))
		})
	}
}

type killTest struct {
	t       *testing.T
	host    *host
	rng     *rand.Rand
	history *history
	clients []*keyOwner
	sends   atomic.Int64
}

func (k *killTest) run(cycles int) {
	for i := range killClients {
		k.clients = append(k.clients, &keyOwner{killTest: k, rng: forkRandom(k.rng), number: i})
	}
	start, early := time.Now(), 0
	for cycle := range cycles {
		if cycle%earlyKillEvery == 1 {
			k.killEarly()
			early++
		}
		p := k.host.start()
		client, hangUp := p.dial(nil)
		k.forEachClient(func(o *keyOwner) { o.checkAfterRestart(client, cycle) })
		if k.t.Failed() {
			return
		}
		k.loadUntilKilled(p, client, cycle)
		hangUp()
	}
	took := time.Since(start)
	p := k.host.start()
	client, hangUp := p.dial(nil)
	k.forEachClient(func(o *keyOwner) { o.checkAfterRestart(client, cycles); o.audit(client, cycles, o.keys) })
	hangUp()
	k.t.Logf("%d kills under load and %d while starting in %v (%.1f/s); %d keys", cycles, early, took.Round(time.Millisecond),
		float64(cycles+early)/took.Seconds(), killClients*len(k.clients[0].keys))
	k.checkHistory()
}

// killEarly kills a server during its startup recovery.
func (k *killTest) killEarly() {
	p := k.host.launch()
	timer := time.NewTimer(time.Duration(k.rng.Int64N(int64(earlyKillMax))))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-p.Done():
	}
	p.mustKill()
}

// loadUntilKilled runs the clients, and kills the server after a random number of calls.
func (k *killTest) loadUntilKilled(p *process, c claimClient, server int) {
	k.sends.Store(1 + k.rng.Int64N(killAfterMax))
	kill := make(chan struct{})
	due := sync.OnceFunc(func() { close(kill) })
	ctx, stop := context.WithCancel(k.t.Context())
	defer stop()
	var clients sync.WaitGroup
	for _, o := range k.clients {
		clients.Go(func() {
			for ctx.Err() == nil && o.makeCall(ctx, c, server) {
				if k.sends.Add(-1) <= 0 {
					due()
				}
			}
			due() // a client stops early only after a failure
		})
	}
	<-kill
	p.Kill()
	k.history.serverDied(server)
	stop()
	clients.Wait()
	k.history.serverDied(server)
	p.mustKill() // only now, because it can end the test
}

func (k *killTest) forEachClient(f func(*keyOwner)) {
	var all sync.WaitGroup
	for _, o := range k.clients {
		all.Go(func() { f(o) })
	}
	all.Wait()
}

// checkHistory checks the invariants of the whole history, independently of the model.
func (k *killTest) checkHistory() {
	for key, events := range k.history.byKey() {
		if err := checkInvariants(events); err != nil {
			k.t.Errorf("%s: %v\n%s", key, err, formatHistory(events))
		}
	}
}
