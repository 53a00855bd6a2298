package sqlstore_test

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/storagetest"
)

// matrixRestarts is how often CockroachDB's protocol restarts a transaction
// within one try.
const matrixRestarts = 5

// registryStatementNames are the names of the registry's statements.
func registryStatementNames(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob("queries/registry_*.sql")
	if err != nil || len(files) == 0 {
		t.Fatalf("%d files, error %v", len(files), err)
	}
	var out []string
	for _, f := range files {
		name, _, _ := strings.Cut(filepath.Base(f), ".")
		if !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}

// registryCell is one of the matrix. Of the cell within, the proxy's decision is
// used.
type registryCell struct {
	cell
	statement string
	dialect   sqlstore.Dialect
	op        registryOperation
	model     registry.Registry
}

// tells reports whether this cell tells more than the others. A trip that is
// late takes all the time of its call, so that there is no second one; and what
// others do meanwhile matters to what comes after them only, which Late leaves
// to chance.
func (c *registryCell) tells() bool {
	if c.times > 1 && (answers(c.fault) || c.fault.Kind == mitm.Late) {
		return false
	}
	return !c.op.overtaken || c.fault.Kind == mitm.TwiceLate
}

func (c *registryCell) run(t *testing.T) {
	ctx := t.Context()
	if err := emptied(ctx, c.url); err != nil {
		t.Fatal(err)
	}
	c.proxy.Reset()
	c.model = storagetest.NewRegistryModel(c.clock.Now)
	c.current.Store(&c.cell)
	c.start = c.start.Add(cellLength)
	c.onBoth(t, c.start, c.op.prepare)
	before := c.stored(t)
	same(t, "prepared", before, readRegistry(t, c.model))

	var answer any
	err := c.inject(t, func(s *sqlstore.Store) (err error) {
		answer, err = c.op.call(ctx, s.Registry(), before)
		return err
	})
	c.judge(t, err, before)

	again, err2 := c.op.call(ctx, c.patient.Registry(), before)
	if err2 != nil {
		t.Fatalf("sent again: %v", err2)
	}
	want, errModel := c.op.call(ctx, c.model, before)
	if errModel != nil {
		t.Fatalf("the model: %v", errModel)
	}
	if err == nil {
		same(t, "answer", answer, want)
	}
	same(t, "sent again", again, want)
	c.compare(t, "stored", c.fault.Kind == mitm.Twice)
	c.deliverLate(t)
}

// onBoth does a step on the tables and on the model, at the same time of the
// clock.
func (c *registryCell) onBoth(t *testing.T, at time.Time, do registryStep) {
	t.Helper()
	if do == nil {
		return
	}
	for _, r := range []registry.Registry{c.direct.Registry(), c.model} {
		c.clock.Set(at)
		if err := do(t.Context(), r, c.clock); err != nil {
			t.Fatalf("%T: %v", r, err)
		}
	}
}

// judge demands of the first call what its error may mean.
func (c *registryCell) judge(t *testing.T, err error, before registryState) {
	t.Helper()
	tries := int64(matrixRetries + 1)
	if c.dialect == sqlstore.Cockroach && c.op.transaction && c.fault.Code == "40001" {
		tries *= matrixRestarts + 1
	}
	if n := c.struck.Load(); n > tries {
		t.Fatalf("%d tries, want at most %d", n, tries)
	}
	survives := c.times == 1 && c.fault.Kind != mitm.Late
	if x := c.exception(); x != nil && x.unknown {
		if !errors.Is(err, storage.ErrUnknown) {
			t.Fatalf("error %v: the exception is none any more: %s", err, x)
		}
		t.Logf("known exception: %s", x)
		return
	}
	switch {
	case err == nil && !survives:
		t.Fatalf("succeeded though every try failed")
	case err == nil:
		return
	case survives:
		t.Fatalf("one fault is not survived: %v", err)
	case errors.Is(err, storage.ErrUnavailable) == errors.Is(err, storage.ErrUnknown):
		t.Fatalf("failed with %v", err)
	case c.op.reads && !errors.Is(err, storage.ErrUnavailable):
		t.Fatalf("a read that failed says %v, want %v", err, storage.ErrUnavailable)
	}
	if errors.Is(err, storage.ErrUnavailable) {
		same(t, "nothing was applied", c.stored(t), before)
	}
}

// deliverLate lets others act, and then lets the database execute what was sent
// before.
func (c *registryCell) deliverLate(t *testing.T) {
	t.Helper()
	if c.fault.Kind != mitm.TwiceLate && c.fault.Kind != mitm.Late {
		return
	}
	c.onBoth(t, c.clock.Now(), c.op.after)
	deliver := c.proxy.Redeliver
	if c.fault.Kind == mitm.Late {
		deliver = c.proxy.Late
	}
	if n, err := deliver(t.Context()); err != nil || n == 0 {
		t.Fatalf("%d delivered late: %v", n, err)
	}
	c.compare(t, "after a late delivery", c.fault.Kind == mitm.TwiceLate)
}
