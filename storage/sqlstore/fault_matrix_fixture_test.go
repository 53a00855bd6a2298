package sqlstore_test

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/storagetest"
)

// matrixFaults are injected into the round trip that carries a statement. Refuse returns an error
// without committing the trip, and Lose returns it after committing. Drop faults break the
// connection. Late executes the trip after its client has given up, and Twice faults repeat it.
var matrixFaults = []mitm.Fault{
	{Kind: mitm.Refuse, Code: "XX000"}, {Kind: mitm.Lose, Code: "XX000"},
	{Kind: mitm.Refuse, Code: "40001"}, {Kind: mitm.RefuseAtSync, Code: "40001"},
	{Kind: mitm.Lose, Code: "40001"}, {Kind: mitm.LoseAtSync, Code: "40001"},
	{Kind: mitm.RefuseAtSync, Code: "40003"}, {Kind: mitm.LoseAtSync, Code: "40003"},
	{Kind: mitm.Refuse, Code: "57P01"}, {Kind: mitm.Lose, Code: "57P01"},
	{Kind: mitm.Refuse, Code: "57014"}, {Kind: mitm.LoseAtSync, Code: "57014"},
	{Kind: mitm.RefuseAtSync, Code: "08006"}, {Kind: mitm.Refuse, Code: "53300"},
	{Kind: mitm.DropBefore}, {Kind: mitm.DropAfter}, {Kind: mitm.DropMidRow},
	{Kind: mitm.Late}, {Kind: mitm.Twice}, {Kind: mitm.TwiceLate},
}

var dialects = []sqlstore.Dialect{sqlstore.Postgres, sqlstore.Cockroach}

// deliversResponse reports whether the client receives a complete response despite the fault.
func deliversResponse(f mitm.Fault) bool { return f.Kind == mitm.Twice || f.Kind == mitm.TwiceLate }

const (
	// lateTimeout is how long a call waits for a delayed response.
	lateTimeout = 250 * time.Millisecond
	// earlyTimeoutsMax bounds the calls that time out, on a busy machine, before they reach the fault.
	earlyTimeoutsMax = 20
	// everyTry is a fault count that outlasts all retries.
	everyTry = 1 << 20
	// caseDuration is more store time than any case uses.
	caseDuration = 1000 * time.Hour
	// matrixRetries keeps the matrix short: the first retry is on another
	// connection, the second after a pause.
	matrixRetries = 2
)

// statementNames returns the names of all statements except the registry's.
func statementNames(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob("queries/*.sql")
	if err != nil || len(files) == 0 {
		t.Fatalf("%d query files, error %v; want some", len(files), err)
	}
	var out []string
	for _, f := range files {
		name, _, _ := strings.Cut(filepath.Base(f), ".")
		if !strings.HasPrefix(name, "registry_") && !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}

// faultFixture is a schema with a proxied and a direct store. One statement's cases use it in turn.
type faultFixture struct {
	url     string
	clock   *storagetest.Clock
	proxy   *mitm.Proxy
	proxied *sqlstore.Store // behind the proxy
	direct  *sqlstore.Store // bypasses the proxy
	current atomic.Pointer[faultCase]
	// start is the store time at which the current case starts. It only moves forward.
	start time.Time
}

// faultCase is one cell of the fault matrix: a statement, a fault, and how often it is injected.
type faultCase struct {
	*faultFixture
	op    operation
	sql   string
	fault mitm.Fault
	times int

	faultsLeft     atomic.Int64
	faultsInjected atomic.Int64
	model          storage.Store
}

func (c *faultCase) String() string {
	if c.times == 1 {
		return c.fault.String() + " once"
	}
	return c.fault.String() + " always"
}

func (l *faultFixture) decide(t mitm.Trip) mitm.Fault {
	c := l.current.Load()
	if c == nil || !slices.Contains(t.SQL, c.sql) || c.faultsLeft.Add(-1) < 0 {
		return mitm.Fault{}
	}
	c.faultsInjected.Add(1)
	return c.fault
}

// run injects the fault, resends the call, and compares the result with the in-memory model's.
func (c *faultCase) run(t *testing.T) {
	ctx := t.Context()
	if err := deleteAllRows(ctx, c.url); err != nil {
		t.Fatal(err)
	}
	c.proxy.Reset()
	c.model = storagetest.NewModel(c.clock.Now, matrixGrace)
	c.current.Store(c)
	c.start = c.start.Add(caseDuration)
	for _, s := range []storage.Store{c.direct, c.model} {
		c.clock.Set(c.start)
		c.op.prepare(ctx, t, s, c.clock)
	}
	before := readMatrixRecords(t, c.direct)
	err := c.inject(t, func(s *sqlstore.Store) error {
		_, err := c.op.call(ctx, s, before[0])
		return err
	})
	c.checkFirstCall(t, err, before)

	again, err := c.op.call(ctx, c.proxied, before[0])
	if err != nil {
		t.Fatalf("sent again: %v", err)
	}
	want, err := c.op.call(ctx, c.model, before[0])
	if err != nil {
		t.Fatalf("the model: %v", err)
	}
	c.wantSameRecords(t, "sent again", again, want)
	c.wantSameRecords(t, "stored", readMatrixRecords(t, c.direct), readMatrixRecords(t, c.model))
	c.deliverLate(t)
}

// inject runs a call with the cell's fault and returns the call's error. It repeats
// a call whose short timeout expired before the statement was sent.
func (c *faultCase) inject(t *testing.T, call func(*sqlstore.Store) error) error {
	t.Helper()
	tries := 1
	if c.fault.Kind == mitm.Late {
		tries = earlyTimeoutsMax
		c.proxied.SetCallTimeout(lateTimeout)
		defer c.proxied.SetCallTimeout(testTimeout)
	}
	c.faultsLeft.Store(int64(c.times))
	defer c.faultsLeft.Store(0)
	var err error
	for range tries {
		if err = call(c.proxied); err != nil && c.faultsInjected.Load() == 0 {
			time.Sleep(lateTimeout) // the proxy may not have read the statement yet
		}
		if c.faultsInjected.Load() > 0 {
			return err
		}
		if err == nil && !c.op.recoversByReading {
			break
		}
	}
	t.Fatalf("the operation does not send the statement; it returned %v", err)
	return err
}

// checkFirstCall checks the error of the faulted call. ErrUnavailable must mean that nothing was applied.
func (c *faultCase) checkFirstCall(t *testing.T, err error, before []claim.Record) {
	t.Helper()
	survives := c.times == 1 && c.fault.Kind != mitm.Late
	switch {
	case err == nil && !survives && !deliversResponse(c.fault) && !c.op.recoversByReading:
		t.Fatalf("succeeded though every try failed")
	case err == nil:
		return
	case survives:
		t.Fatalf("a single fault was not retried successfully: %v", err)
	case c.op.reads && !errors.Is(err, storage.ErrUnavailable):
		t.Fatalf("a failed read returned %v, want %v", err, storage.ErrUnavailable)
	case !errors.Is(err, storage.ErrUnavailable) && !errors.Is(err, storage.ErrUnknown):
		t.Fatalf("err = %v, want ErrUnavailable or ErrUnknown", err)
	case c.faultsInjected.Load() > matrixRetries+1:
		t.Fatalf("%d tries, want at most the first and its retries", c.faultsInjected.Load())
	}
	if errors.Is(err, storage.ErrUnavailable) {
		c.wantSameRecords(t, "nothing was applied", readMatrixRecords(t, c.direct), before)
	}
}

// deliverLate lets other clients act, and then lets the database execute the delayed statement.
func (c *faultCase) deliverLate(t *testing.T) {
	t.Helper()
	if c.fault.Kind != mitm.TwiceLate && c.fault.Kind != mitm.Late {
		return
	}
	ctx := t.Context()
	if base := c.clock.Now(); c.op.beforeLateDelivery != nil {
		for _, s := range []storage.Store{c.direct, c.model} {
			c.clock.Set(base)
			c.op.beforeLateDelivery(ctx, t, s, c.clock)
		}
	}
	if c.fault.Kind == mitm.Late {
		if _, err := c.proxy.Late(ctx); err != nil {
			t.Fatalf("late: %v", err)
		}
	} else if n, err := c.proxy.Redeliver(ctx); err != nil || n == 0 {
		t.Fatalf("Redeliver = %d, %v; want at least one trip", n, err)
	}
	c.wantSameRecords(t, "after a late delivery", readMatrixRecords(t, c.direct), readMatrixRecords(t, c.model))
}

func newFaultFixture(t *testing.T, d sqlstore.Dialect, changes ...func(*sqlstore.Config)) *faultFixture {
	t.Helper()
	l := &faultFixture{url: cleanSchema(t), clock: storagetest.NewClock(storagetest.Start), start: storagetest.Start}
	var through string
	l.proxy, through = startProxy(t, l.url, d, mitm.Config{Decide: l.decide})
	l.proxied = openStore(t, through, l.clock, matrixGrace, func(c *sqlstore.Config) {
		c.Rand, c.Retries = func() float64 { return 0 }, matrixRetries
		for _, change := range changes {
			change(c)
		}
	})
	l.direct = openStore(t, l.url, l.clock, matrixGrace, nil)
	mustSucceed(t, l.proxied.AwaitConnections(t.Context()))
	return l
}

func readMatrixRecords(t *testing.T, s storage.Store) []claim.Record {
	t.Helper()
	found, err := s.Get(context.WithoutCancel(t.Context()), matrixKeys)
	if err != nil {
		t.Fatalf("read: %v", err)
	}
	var out []claim.Record
	for i := range found {
		out = append(out, found[i].Record)
	}
	return out
}

// wantSameRecords compares records. It allows a higher version for an operation whose repetition
// changes nothing else.
func (c *faultCase) wantSameRecords(t *testing.T, what string, got, want []claim.Record) {
	t.Helper()
	if len(got) != len(want) {
		t.Fatalf("%s: %d records, want %d", what, len(got), len(want))
	}
	for i := range got {
		g, w := got[i], want[i]
		if c.op.onlyBumpsVersion && g.Version >= w.Version {
			g.Version = w.Version
		}
		if !storagetest.SameRecord(g, w) {
			t.Fatalf("%s, record %d:\ngot  %+v\nwant %+v", what, i, g, w)
		}
	}
}
