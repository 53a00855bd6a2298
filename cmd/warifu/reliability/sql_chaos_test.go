package reliability_test

import (
	"syscall"
	"testing"
	"time"
)

const (
	// chaosSends is the number of calls per round. Each round has new keys and one fault.
	chaosSends = 200
	// shortLease is the minimum lease, which the workers use. A paused server stays paused
	// for longer.
	shortLease   = time.Second
	pauseMin     = shortLease + 500*time.Millisecond
	cutsPerFault = 5
	cutPauseMax  = 100 * time.Millisecond
)

// outageMax bounds a database outage. In a soak run it outlasts a server's calls with all
// their retries.
func outageMax() time.Duration { return time.Duration(soakScaled(1)) * time.Second }

// Three servers share a PostgreSQL, while faults hit the servers, their connections and the
// database in turn. There are two kinds of clients. Random clients record a history that must be
// linearizable. SDK workers use leases that really expire, and must never hold two live grants.
func TestReplicasStayLinearizableUnderServerAndDatabaseFaults(t *testing.T) {
	t.Parallel()
	clients := newRandomClients(t)
	c := &chaos{cluster: newCluster(t, clients.rng), clients: clients}
	clients.slots = nil
	for _, r := range c.replicas {
		clients.slots = append(clients.slots, &r.serverSlot)
	}
	workers := startWorkerPool(t, forkRandom(clients.rng), c.replicas)
	defer workers.drain()
	for range soakScaled(1) {
		for _, i := range clients.rng.Perm(len(chaosFaults)) {
			t.Logf("fault: %s", chaosFaults[i].name)
			clients.runRound(chaosSends, func() { chaosFaults[i].inject(c) })
			c.endCallsToDeadServers()
			if t.Failed() {
				return
			}
		}
	}
	clients.runUntilSeen(commonResponses, noFault)
	workers.drain()
	c.faultsOff.Store(true)
	c.requireNoConnectionLeak()
	clients.history.add(c.storedAsLookups(clients.history)...)
	clients.history.requireLinearizable(t)
	clients.history.requireResponses(t, commonResponses)
	workers.requireGuarantees(c.cluster)
}

type chaos struct {
	*cluster
	clients *randomClients
	dead    []int // the server processes that were killed
}

// Each fault returns when it is over and the affected servers have recovered.
var chaosFaults = []struct {
	name   string
	inject func(*chaos)
}{
	{"a server is killed", (*chaos).killServer},
	{"a server is paused", (*chaos).pauseServer},
	{"the database crashes", (*chaos).crashDatabase},
	{"the database stalls", (*chaos).stallDatabase},
	{"connections are cut", (*chaos).cutConnections},
	{"connections are refused", (*chaos).refuseConnections},
	{"the database crashes while a server is paused", (*chaos).crashDatabaseDuringPause},
	{"a server is killed while the database stalls", (*chaos).killServerDuringStall},
}

// sleepBetween sleeps for a random time.
func (c *chaos) sleepBetween(least, most time.Duration) {
	timer := time.NewTimer(least + time.Duration(c.clients.rng.Int64N(int64(most-least))))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-c.t.Context().Done():
	}
}

func (c *chaos) randomReplica() *replica { return c.replicas[c.clients.rng.IntN(len(c.replicas))] }

// proxiedReplica returns a random server whose connections can be cut.
func (c *chaos) proxiedReplica() *replica { return c.replicas[1+c.clients.rng.IntN(len(c.replicas)-1)] }

func (c *chaos) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *chaos) killServer() {
	r := c.randomReplica()
	r.Lock()
	defer r.Unlock()
	c.kill(r)
	c.replace(r)
}

// replace starts a new process for a server that was killed.
func (c *chaos) replace(r *replica) {
	// Once its connections are gone, none of its writes can still commit.
	c.awaitConnections("after "+r.name+" was killed", func(counts map[string]int) bool { return counts[r.name] == 0 })
	c.dead = append(c.dead, r.server)
	c.clients.history.serverDied(r.server)
	c.start(r)
	c.mustRecover("restarted", r)
}

// endCallsToDeadServers ends the unanswered calls that clients recorded after their server died.
func (c *chaos) endCallsToDeadServers() {
	for _, run := range c.dead {
		c.clients.history.serverDied(run)
	}
}

func (c *chaos) pauseServer() {
	r := c.randomReplica()
	c.signal(r, syscall.SIGSTOP)
	c.sleepBetween(pauseMin, pauseMin+shortLease)
	c.signal(r, syscall.SIGCONT)
	c.mustRecover("a server was resumed", r)
}

func (c *chaos) signal(r *replica, s syscall.Signal) {
	c.t.Helper()
	r.process.MustSignal(c.t, s)
}

func (c *chaos) crashDatabase() {
	c.must(c.database.Kill())
	c.sleepBetween(0, outageMax())
	c.must(c.database.Start())
	c.mustRecover("the database is back", c.replicas...)
}

func (c *chaos) stallDatabase() {
	c.must(c.database.Pause())
	c.sleepBetween(0, outageMax())
	c.must(c.database.Resume())
	c.mustRecover("the database was resumed", c.replicas...)
}

func (c *chaos) cutConnections() {
	r := c.proxiedReplica()
	for range cutsPerFault {
		r.proxy.Cut()
		c.sleepBetween(0, cutPauseMax)
	}
	c.mustRecover("connections were cut", r)
}

func (c *chaos) refuseConnections() {
	r := c.proxiedReplica()
	r.proxy.Refusing(true)
	r.proxy.Cut()
	c.sleepBetween(0, outageMax())
	r.proxy.Refusing(false)
	c.mustRecover("connections are accepted again", r)
}

func (c *chaos) crashDatabaseDuringPause() {
	r := c.randomReplica()
	c.signal(r, syscall.SIGSTOP)
	c.must(c.database.Kill())
	c.sleepBetween(pauseMin, pauseMin+outageMax())
	c.must(c.database.Start())
	c.signal(r, syscall.SIGCONT)
	c.mustRecover("the database is back and a server was resumed", c.replicas...)
}

func (c *chaos) killServerDuringStall() {
	r := c.randomReplica()
	c.must(c.database.Pause())
	c.sleepBetween(0, outageMax())
	r.Lock()
	defer r.Unlock()
	c.kill(r)
	c.must(c.database.Resume())
	c.replace(r)
	c.mustRecover("the database was resumed", c.replicas...)
}
