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

// faults are what happens to the trip that carries a statement.
var faults = []mitm.Fault{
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

// answers reports whether the client hears a whole answer in spite of a fault.
func answers(f mitm.Fault) bool { return f.Kind == mitm.Twice || f.Kind == mitm.TwiceLate }

const (
	// lateTimeout is how long a call waits for an answer that is held back.
	lateTimeout = 250 * time.Millisecond
	// hastyTriesMax bounds calls whose time was up, on a busy machine, before they met the fault.
	hastyTriesMax = 20
	// persistent outlasts every retry.
	persistent = 1 << 20
	// cellLength is longer than what happens in a cell.
	cellLength = 1000 * time.Hour
	// matrixRetries keeps the matrix short: the first retry is on another
	// connection, the second after a pause.
	matrixRetries = 2
)

// statementNames are the names of all statements, those of the registry apart.
func statementNames(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob("queries/*.sql")
	if err != nil || len(files) == 0 {
		t.Fatalf("%d files, error %v", len(files), err)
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

// lane is a database with ways to it that the cells of one statement use one
// after the other.
type lane struct {
	url     string
	clock   *storagetest.Clock
	proxy   *mitm.Proxy
	patient *sqlstore.Store // behind the proxy
	direct  *sqlstore.Store // beside it, on the same tables
	current atomic.Pointer[cell]
	// start is when the current cell begins: stores never go back to that of
	// an earlier one.
	start time.Time
}

// cell is one of the matrix.
type cell struct {
	*lane
	op    operation
	sql   string
	fault mitm.Fault
	times int

	left   atomic.Int64 // how often the fault still strikes
	struck atomic.Int64
	model  storage.Store
}

func (c *cell) String() string {
	if c.times == 1 {
		return c.fault.String() + " once"
	}
	return c.fault.String() + " always"
}

func (l *lane) decide(t mitm.Trip) mitm.Fault {
	c := l.current.Load()
	if c == nil || !slices.Contains(t.SQL, c.sql) || c.left.Add(-1) < 0 {
		return mitm.Fault{}
	}
	c.struck.Add(1)
	return c.fault
}

func (c *cell) run(t *testing.T) {
	ctx := t.Context()
	if err := emptied(ctx, c.url); err != nil {
		t.Fatal(err)
	}
	c.proxy.Reset()
	c.model = storagetest.NewModel(c.clock.Now, matrixGrace)
	c.current.Store(c)
	c.start = c.start.Add(cellLength)
	for _, s := range []storage.Store{c.direct, c.model} {
		c.clock.Set(c.start)
		c.op.prepare(ctx, t, s, c.clock)
	}
	before := records(t, c.direct)
	err := c.inject(t, func(s *sqlstore.Store) error {
		_, err := c.op.call(ctx, s, before[0])
		return err
	})
	c.judge(t, err, before)

	again, err := c.op.call(ctx, c.patient, before[0])
	if err != nil {
		t.Fatalf("sent again: %v", err)
	}
	want, err := c.op.call(ctx, c.model, before[0])
	if err != nil {
		t.Fatalf("the model: %v", err)
	}
	c.same(t, "sent again", again, want)
	c.same(t, "stored", records(t, c.direct), records(t, c.model))
	c.deliverLate(t)
}

// inject runs a call with the cell's fault and returns the call's error. It repeats
// a call whose short timeout expired before the statement was sent.
func (c *cell) inject(t *testing.T, call func(*sqlstore.Store) error) error {
	t.Helper()
	tries := 1
	if c.fault.Kind == mitm.Late {
		tries = hastyTriesMax
		c.patient.SetCallTimeout(lateTimeout)
		defer c.patient.SetCallTimeout(testTimeout)
	}
	c.left.Store(int64(c.times))
	defer c.left.Store(0)
	var err error
	for range tries {
		if err = call(c.patient); err != nil && c.struck.Load() == 0 {
			time.Sleep(lateTimeout) // the proxy may not have read the statement yet
		}
		if c.struck.Load() > 0 {
			return err
		}
		if err == nil && !c.op.rescued {
			break
		}
	}
	t.Fatalf("the operation does not send the statement; it returned %v", err)
	return err
}

// judge demands of the first call what its error may mean.
func (c *cell) judge(t *testing.T, err error, before []claim.Record) {
	t.Helper()
	survives := c.times == 1 && c.fault.Kind != mitm.Late
	switch {
	case err == nil && !survives && !answers(c.fault) && !c.op.rescued:
		t.Fatalf("succeeded though every try failed")
	case err == nil:
		return
	case survives:
		t.Fatalf("one fault is not survived: %v", err)
	case c.op.reads && !errors.Is(err, storage.ErrUnavailable):
		t.Fatalf("a read that failed says %v, want %v", err, storage.ErrUnavailable)
	case !errors.Is(err, storage.ErrUnavailable) && !errors.Is(err, storage.ErrUnknown):
		t.Fatalf("failed with %v", err)
	case c.struck.Load() > matrixRetries+1:
		t.Fatalf("%d tries", c.struck.Load())
	}
	if errors.Is(err, storage.ErrUnavailable) {
		c.same(t, "nothing was applied", records(t, c.direct), before)
	}
}

// deliverLate lets others act, and then lets the database execute what was sent
// before.
func (c *cell) deliverLate(t *testing.T) {
	t.Helper()
	if c.fault.Kind != mitm.TwiceLate && c.fault.Kind != mitm.Late {
		return
	}
	ctx := t.Context()
	if base := c.clock.Now(); c.op.after != nil {
		for _, s := range []storage.Store{c.direct, c.model} {
			c.clock.Set(base)
			c.op.after(ctx, t, s, c.clock)
		}
	}
	if c.fault.Kind == mitm.Late {
		if _, err := c.proxy.Late(ctx); err != nil {
			t.Fatalf("late: %v", err)
		}
	} else if n, err := c.proxy.Redeliver(ctx); err != nil || n == 0 {
		t.Fatalf("delivered %d again: %v", n, err)
	}
	c.same(t, "after a late delivery", records(t, c.direct), records(t, c.model))
}

func newLane(t *testing.T, d sqlstore.Dialect, changes ...func(*sqlstore.Config)) *lane {
	t.Helper()
	l := &lane{url: cleanSchema(t), clock: storagetest.NewClock(storagetest.Start), start: storagetest.Start}
	var through string
	l.proxy, through = startProxy(t, l.url, d, mitm.Config{Decide: l.decide})
	l.patient = open(t, through, l.clock, matrixGrace, func(c *sqlstore.Config) {
		c.Rand, c.Retries = func() float64 { return 0 }, matrixRetries
		for _, change := range changes {
			change(c)
		}
	})
	l.direct = open(t, l.url, l.clock, matrixGrace, nil)
	check(t, l.patient.AwaitConnections(t.Context()))
	return l
}

func records(t *testing.T, s storage.Store) []claim.Record {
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

// same compares records. An operation that may be applied more often than it
// was called, because that changes nothing, counts its versions up.
func (c *cell) same(t *testing.T, what string, got, want []claim.Record) {
	t.Helper()
	if len(got) != len(want) {
		t.Fatalf("%s: %d records, want %d", what, len(got), len(want))
	}
	for i := range got {
		g, w := got[i], want[i]
		if c.op.counts && g.Version >= w.Version {
			g.Version = w.Version
		}
		if !storagetest.SameRecord(g, w) {
			t.Fatalf("%s, record %d:\ngot  %+v\nwant %+v", what, i, g, w)
		}
	}
}
