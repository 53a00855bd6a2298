package reliability_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/sqlstore/pgtest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

const (
	replicaCount = 3
	pollInterval = 5 * time.Millisecond
	// roundTripFaultShare is the fraction of database round trips that a proxy fails.
	roundTripFaultShare = 0.04
)

// roundTripFaults are the ways in which a proxy fails a round trip. Most of them hide
// that the write was committed.
var roundTripFaults = []mitm.Fault{
	{Kind: mitm.Refuse, Code: "40001"}, {Kind: mitm.DropBefore}, {Kind: mitm.DropAfter}, {Kind: mitm.DropMidRow},
	// 40001 is a serialization failure, and 40003 an unknown outcome. Supported databases never
	// return 40001 for a committed write. The store's own fault tests cover that case, without
	// concurrent clients.
	{Kind: mitm.Lose, Code: "40003"}, {Kind: mitm.LoseAtSync, Code: "40003"},
}

// cluster is a database and the servers that share it.
type cluster struct {
	t         *testing.T
	database  *pgtest.Server
	url       string // of the database itself, without a proxy
	replicas  []*replica
	runs      int         // the number of server processes started so far
	faultsOff atomic.Bool // if set, the proxies stop injecting faults
}

// replica is a server whose process is replaced when it dies.
type replica struct {
	*host
	serverSlot
	name    string      // its application_name in the database
	proxy   *mitm.Proxy // nil: it reaches the database directly
	process *process
	address atomic.Pointer[string] // of the current process
	network *http.Transport
	sdk     *warifu.Client
}

// newCluster starts a durable database and its servers. The first server connects
// directly, and the others through proxies that inject faults.
func newCluster(t *testing.T, rng *rand.Rand) *cluster {
	t.Helper()
	c := newDatabase(t)
	key := newCredential()
	for i := range replicaCount {
		r, store := &replica{name: fmt.Sprint("replica-", i)}, c.url
		if i > 0 {
			r.proxy = c.newProxy(forkRandom(rng))
			var err error
			if store, err = r.proxy.URL(c.url); err != nil {
				t.Fatal(err)
			}
		}
		r.host = newHostWithStore(t, key, withApplicationName(t, store, r.name))
		r.connect()
		c.start(r)
		c.replicas = append(c.replicas, r)
	}
	return c
}

// newDatabase returns a cluster with the current schema and no servers.
func newDatabase(t *testing.T) *cluster {
	t.Helper()
	c := newEmptyDatabase(t)
	c.migrate(currentProgram)
	return c
}

// newEmptyDatabase returns a cluster with no schema and no servers.
func newEmptyDatabase(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{t: t, database: testdb.Private(t, pgtest.Config{Durable: true})}
	var err error
	if c.url, _, err = c.database.Database(t.Context()); err != nil {
		t.Fatal(err)
	}
	return c
}

// migrate runs the given binary's schema migrations.
func (c *cluster) migrate(program string) {
	c.t.Helper()
	newTerminal(c.t, program).run("migrate", "up", "--store", c.url)
}

// withApplicationName returns a store URL whose connections the database shows under name.
func withApplicationName(t *testing.T, store, name string) string {
	t.Helper()
	u, err := url.Parse(store)
	if err != nil {
		t.Fatal(err)
	}
	q := u.Query()
	q.Set("application_name", name)
	u.RawQuery = q.Encode()
	return u.String()
}

func (c *cluster) newProxy(rng *rand.Rand) *mitm.Proxy {
	c.t.Helper()
	var mu sync.Mutex
	p, err := mitm.New(mitm.Config{Upstream: c.database.Addr(), Decide: func(mitm.Trip) mitm.Fault {
		mu.Lock()
		defer mu.Unlock()
		if c.faultsOff.Load() || rng.Float64() >= roundTripFaultShare {
			return mitm.Fault{}
		}
		return roundTripFaults[rng.IntN(len(roundTripFaults))]
	}})
	if err != nil {
		c.t.Fatal(err)
	}
	if err := p.Start(c.t.Context()); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		if err := p.Close(); err != nil {
			c.t.Errorf("close a proxy: %v", err)
		}
	})
	return p
}

// connect creates the replica's clients. They always dial its current process, as a load
// balancer would.
func (r *replica) connect() {
	r.t.Helper()
	const base = "http://127.0.0.1"
	r.network = newHTTPTransport()
	r.network.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, network, *r.address.Load())
	}
	r.t.Cleanup(r.network.CloseIdleConnections)
	raw := connecthttp.NewTransport(&http.Client{Transport: bearerTransport{r.key, r.network}}, base, connecthttp.WithCompressors())
	r.client = warifuv1connect.NewClaimServiceClient(connect.NewClient(raw))
	var err error
	r.sdk, err = warifu.New(base, warifu.WithAPIKey(r.key), warifu.WithHTTPClient(&http.Client{Transport: r.network}))
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() {
		if err := r.sdk.Close(); err != nil {
			r.t.Errorf("close the client of %s: %v", r.name, err)
		}
	})
}

// start starts a process for the replica and waits until it is ready.
func (c *cluster) start(r *replica) {
	c.t.Helper()
	r.process = r.host.start()
	address := strings.TrimPrefix(r.process.url, "http://")
	r.address.Store(&address)
	r.server = c.runs
	c.runs++
}

// kill sends SIGKILL to the replica's process and waits for it to exit.
func (c *cluster) kill(r *replica) {
	c.t.Helper()
	r.process.mustKill()
	r.network.CloseIdleConnections()
}

// mustRecover fails the test unless each replica grants a new key without a restart.
func (c *cluster) mustRecover(what string, which ...*replica) {
	c.t.Helper()
	for _, r := range which {
		if !r.awaitGrant() {
			c.t.Errorf("%s: %s granted no claim in time\n%s", what, r.name, r.process.Tail())
		}
		if r.process.Exited() {
			c.t.Errorf("%s: %s exited unexpectedly\n%s", what, r.name, r.process.Tail())
		}
	}
	c.t.Logf("%s: recovered", what)
}

// awaitGrant sends claims until one is granted, and returns false on a timeout.
func (r *replica) awaitGrant() bool {
	ctx, cancel := context.WithTimeout(r.t.Context(), waitTimeout)
	defer cancel()
	return poll.UntilTrue(ctx, func() bool {
		got, err := send(ctx, r.client, op{kind: claimCall, consumer: regrantConsumer, event: uuid.New().String(), attempt: uuid.New().String()})
		if err != nil {
			r.t.Error(err)
		}
		return got.verdict == "GRANTED"
	}) == nil
}

// connectionCounts returns the number of database connections of each server.
func (c *cluster) connectionCounts() map[string]int {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	conn, err := pgx.Connect(ctx, c.url)
	if err != nil {
		c.t.Fatal(err)
	}
	counts := map[string]int{}
	rows, err := conn.Query(ctx, "SELECT application_name FROM pg_stat_activity WHERE backend_type = 'client backend'")
	if err == nil {
		var name string
		_, err = pgx.ForEachRow(rows, []any{&name}, func() error { counts[name]++; return nil })
	}
	if err := errors.Join(err, conn.Close(ctx)); err != nil {
		c.t.Fatal(err)
	}
	return counts
}

// awaitConnections polls until the connection counts satisfy ok.
func (c *cluster) awaitConnections(what string, ok func(map[string]int) bool) {
	c.t.Helper()
	poll.EventuallyNoError(c.t, "the connections "+what, func() error {
		if counts := c.connectionCounts(); !ok(counts) {
			return fmt.Errorf("the database has %v", counts)
		}
		return nil
	})
}

// mustAnswer resends one call of a burst until it is answered, as a client
// would. A server that has leaked its connections never answers.
func (c *cluster) mustAnswer(r *replica, o op) {
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	for {
		got, err := send(ctx, r.client, o)
		switch {
		case err == nil && (got.verdict == "GRANTED" || got.verdict == "ABSENT"):
			return
		case err == nil && (got.verdict == notApplied || got.verdict == unknown) && ctx.Err() == nil:
			time.Sleep(10 * pollInterval) // a busy loop would starve the proxies in this process
			continue
		}
		c.t.Errorf("%s: %v in a burst got %+v, %v; want GRANTED or ABSENT\n%s", r.name, o, got, err, r.process.Tail())
		return
	}
}

// connsOfReplica is what a server's pools allow by default: traffic, sweeps, readiness and activity.
const connsOfReplica = sqlstore.ConnsDefault + sqlstore.SweepConnsDefault + 1 + 2

// requireNoConnectionLeak checks that each server handles a burst of calls, and stays
// within its connection limit.
func (c *cluster) requireNoConnectionLeak() {
	c.t.Helper()
	const burstSize = 64
	var all sync.WaitGroup
	for _, r := range c.replicas {
		for _, k := range []opKind{claimCall, lookupCall} {
			for range burstSize {
				all.Go(func() {
					c.mustAnswer(r, op{kind: k, consumer: holdConsumer, event: uuid.New().String(), attempt: uuid.New().String()})
				})
			}
		}
	}
	all.Wait()
	c.awaitConnections("after a burst", func(counts map[string]int) bool {
		for _, r := range c.replicas {
			if n := counts[r.name]; n < 1 || n > connsOfReplica {
				return false
			}
		}
		return true
	})
	c.t.Logf("connections: %v, at most %d each", c.connectionCounts(), connsOfReplica)
}
