package reliability_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"connectrpc.com/connect/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/sdk/go/shared/inprocess"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

const (
	powerCutSends   = 300 // per round; each round has new keys and one fault
	powerCutDataDir = "data"
)

// The server runs in this process, on a simulated disk and clock. Each round has one fault.
// A power cut keeps a random part of the unsynced bytes. A clock jump expires all leases. One
// consumer then allows takeovers (REGRANT), and the other refuses them with IN_DOUBT (HOLD).
func TestHistoryIsLinearizableAcrossPowerCutsAndLeaseExpiry(t *testing.T) {
	t.Parallel()
	clients := newRandomClients(t)
	clock := storagetest.NewClock(storagetest.Start)
	m := bootMachine(t, crashdisk.New(), clock)
	clients.slots[0].attach(m)
	crashes, expiries := 0, 0
	injectFault := func() {
		if crashes > expiries || crashes == expiries && clients.rng.IntN(2) == 0 { // each pair of rounds has both
			clients.expireLeases(clock)
			expiries++
			return
		}
		m = clients.cutPower(m, clock)
		crashes++
	}
	for range quickOrSoak(6, 128) {
		clients.runRound(powerCutSends, injectFault)
	}
	responses := slices.Concat(requiredResponses, []string{"claim GRANTED after LEASE_LAPSED", "claim IN_DOUBT"})
	clients.runUntilSeen(responses, injectFault)
	clients.requireNoBlockedKey(clock)
	m.halt()
	clients.history.serverDied(clients.slots[0].server)
	t.Logf("%d power cuts, %d lease expiries", crashes, expiries)
	clients.history.requireLinearizable(t)
	clients.history.requireResponses(t, responses)
}

func (s *serverSlot) attach(m *machine) { s.client, s.crashed = m.client, m.dead.Load }

// expireLeases advances the clock past every lease, and records that for each key of the round.
func (rc *randomClients) expireLeases(clock *storagetest.Clock) {
	call := rc.history.now()
	clock.Advance(leaseLength + time.Second)
	end := rc.history.now()
	for key := range keysPerRound {
		o := rc.opOnKey(leaseExpiry, key)
		rc.history.add(historyEntry{client: clientCount, op: o, call: call, end: max(end, call+1), server: rc.slots[0].server})
	}
}

// requireNoBlockedKey checks that once all leases have expired, no claim gets IN_PROGRESS.
func (rc *randomClients) requireNoBlockedKey(clock *storagetest.Clock) {
	rc.t.Helper()
	clock.Advance(leaseLength + time.Second)
	for key, events := range rc.history.byKey() {
		o := events[0].op
		r, err := send(rc.t.Context(), rc.slots[0].client, op{kind: claimCall, consumer: o.consumer, event: o.event, attempt: uuid.New().String()})
		want := []string{"GRANTED", "DUPLICATE", map[string]string{regrantConsumer: "GRANTED", holdConsumer: "IN_DOUBT"}[o.consumer]}
		if err != nil || !slices.Contains(want, r.verdict) {
			rc.t.Errorf("%s: claim after all faults = %+v, %v; want one of %v\n%s", key, r, err, want, formatHistory(events))
		}
	}
}

// cutPower discards the machine's later replies, and boots a new one from what its disk kept.
func (rc *randomClients) cutPower(m *machine, clock *storagetest.Clock) *machine {
	m.dead.Store(true)
	disk := m.disk.CrashClone(vfs.CrashCloneCfg{
		UnsyncedDataPercent: []int{0, 0, 30, 70, 100}[rc.rng.IntN(5)], RNG: rand.New(rand.NewPCG(rc.rng.Uint64(), 1)),
	})
	slot := rc.slots[0]
	slot.Lock()
	defer slot.Unlock()
	m.halt()
	rc.history.serverDied(slot.server)
	next := bootMachine(rc.t, disk, clock)
	slot.server++
	slot.attach(next)
	return next
}

// machine is a server with its disk.
type machine struct {
	disk   *crashdisk.Disk
	client claimClient
	dead   atomic.Bool // the power was cut
	halt   func()      // stops the server and the store; call it once
}

func bootMachine(t *testing.T, disk *crashdisk.Disk, clock *storagetest.Clock) *machine {
	t.Helper()
	store, err := pebble.Open(pebble.Config{Dir: powerCutDataDir, FS: disk, Clock: clock.Now})
	if err != nil {
		t.Fatalf("open the store after the power cut: %v", err)
	}
	key, stored := tenant.NewKey("test")
	table, err := tenant.NewTable([]tenant.Config{{ID: 1, Name: "shop", Strict: true, Keys: []tenant.Key{stored}, Consumers: []tenant.ConsumerConfig{
		{Name: regrantConsumer, Window: yearLong}, {Name: holdConsumer, Window: yearLong, Hold: true},
	}}})
	if err != nil {
		t.Fatal(err)
	}
	s, err := server.New(server.Config{Store: store, Directory: tenant.NewDirectory(table), Clock: clock.Now})
	if err != nil {
		t.Fatal(err)
	}
	m := &machine{disk: disk}
	m.client = warifuv1connect.NewClaimServiceClient(connect.NewClient(inprocess.New(s.Connect()), authorize(key)))
	m.halt = runMachine(t, s, store)
	return m
}

// yearLong is a redelivery window that outlasts all the clock jumps.
const yearLong = 365 * 24 * time.Hour

// runMachine runs the loops until the function that it returns is called.
func runMachine(t *testing.T, s *server.Server, store *pebble.Store) (halt func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 2)
	go func() { ended <- s.Run(ctx) }()
	go func() { ended <- store.Run(ctx) }()
	poll.EventuallyNoError(t, "the server to be ready", func() error { return s.Ready(ctx) })
	return func() {
		cancel()
		for range cap(ended) {
			if err := <-ended; err != nil {
				t.Errorf("Run returned %v, want nil", err)
			}
		}
		if err := store.Close(); err != nil {
			t.Errorf("close the store: %v", err)
		}
	}
}

func authorize(key string) connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			info, _ := connect.CallInfoForClientContext(ctx)
			info.RequestHeader().Set("Authorization", "Bearer "+key)
			return next(ctx, spec)
		}
	}
}
