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
		t.Fatalf("%d query files, error %v; want some", len(files), err)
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

// registryFaultCase is one cell of the registry's fault matrix: a statement, a fault in its round
// trip, and how often that is injected. The embedded faultCase injects the fault.
type registryFaultCase struct {
	faultCase
	statement string
	dialect   sqlstore.Dialect
	op        registryOperation
	model     registry.Registry
}

// addsCoverage reports whether the case tests anything that the others do not. A Late fault delays
// the trip past its call's timeout, so there is no second try. Variants about late delivery need
// TwiceLate, which repeats the trip on demand, because Late leaves the order to chance.
func (c *registryFaultCase) addsCoverage() bool {
	if c.times > 1 && (deliversResponse(c.fault) || c.fault.Kind == mitm.Late) {
		return false
	}
	return !c.op.lateDeliveryOnly || c.fault.Kind == mitm.TwiceLate
}

// run injects the fault, resends the call, and compares the result with the in-memory model's.
func (c *registryFaultCase) run(t *testing.T) {
	ctx := t.Context()
	if err := deleteAllRows(ctx, c.url); err != nil {
		t.Fatal(err)
	}
	c.proxy.Reset()
	c.model = storagetest.NewRegistryModel(c.clock.Now)
	c.current.Store(&c.faultCase)
	c.start = c.start.Add(caseDuration)
	c.onStoreAndModel(t, c.start, c.op.prepare)
	before := c.stored(t)
	wantEqual(t, "prepared", before, readRegistry(t, c.model))

	var answer any
	err := c.inject(t, func(s *sqlstore.Store) (err error) {
		answer, err = c.op.call(ctx, s.Registry(), before)
		return err
	})
	c.checkFirstCall(t, err, before)

	again, err2 := c.op.call(ctx, c.proxied.Registry(), before)
	if err2 != nil {
		t.Fatalf("sent again: %v", err2)
	}
	want, errModel := c.op.call(ctx, c.model, before)
	if errModel != nil {
		t.Fatalf("the model: %v", errModel)
	}
	if err == nil {
		wantEqual(t, "answer", answer, want)
	}
	wantEqual(t, "sent again", again, want)
	c.compareWithModel(t, "stored", c.fault.Kind == mitm.Twice)
	c.deliverLate(t)
}

// onStoreAndModel runs a step on both, at the same clock time.
func (c *registryFaultCase) onStoreAndModel(t *testing.T, at time.Time, do registryStep) {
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

// checkFirstCall checks the error of the faulted call. ErrUnavailable must mean that nothing was applied.
func (c *registryFaultCase) checkFirstCall(t *testing.T, err error, before registryState) {
	t.Helper()
	tries := int64(matrixRetries + 1)
	if c.dialect == sqlstore.Cockroach && c.op.transaction && c.fault.Code == "40001" {
		tries *= matrixRestarts + 1
	}
	if n := c.faultsInjected.Load(); n > tries {
		t.Fatalf("%d tries, want at most %d", n, tries)
	}
	survives := c.times == 1 && c.fault.Kind != mitm.Late
	if x := c.deviation(); x != nil && x.unknown {
		if !errors.Is(err, storage.ErrUnknown) {
			t.Fatalf("err = %v, want ErrUnknown; the known deviation no longer occurs: %s", err, x)
		}
		t.Logf("known deviation: %s", x)
		return
	}
	switch {
	case err == nil && !survives:
		t.Fatalf("succeeded though every try failed")
	case err == nil:
		return
	case survives:
		t.Fatalf("a single fault was not retried successfully: %v", err)
	case errors.Is(err, storage.ErrUnavailable) == errors.Is(err, storage.ErrUnknown):
		t.Fatalf("err = %v, want exactly one of ErrUnavailable and ErrUnknown", err)
	case c.op.reads && !errors.Is(err, storage.ErrUnavailable):
		t.Fatalf("a failed read returned %v, want %v", err, storage.ErrUnavailable)
	}
	if errors.Is(err, storage.ErrUnavailable) {
		wantEqual(t, "nothing was applied", c.stored(t), before)
	}
}

// deliverLate lets other clients act, and then lets the database execute the delayed statement.
func (c *registryFaultCase) deliverLate(t *testing.T) {
	t.Helper()
	if c.fault.Kind != mitm.TwiceLate && c.fault.Kind != mitm.Late {
		return
	}
	c.onStoreAndModel(t, c.clock.Now(), c.op.beforeLateDelivery)
	deliver := c.proxy.Redeliver
	if c.fault.Kind == mitm.Late {
		deliver = c.proxy.Late
	}
	if n, err := deliver(t.Context()); err != nil || n == 0 {
		t.Fatalf("%d trips delivered late, %v; want at least one", n, err)
	}
	c.compareWithModel(t, "after a late delivery", c.fault.Kind == mitm.TwiceLate)
}
