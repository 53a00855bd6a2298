package storagetest_test

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

func openRegistryModel(_ storagetest.T, clock *storagetest.Clock) storagetest.RegistryHandle {
	m := storagetest.NewRegistryModel(clock.Now)
	return storagetest.RegistryHandle{Registry: m, Reopen: func(storagetest.T) registry.Registry { return m }}
}

func TestRegistryModelPassesTheConformanceSuite(t *testing.T) {
	t.Parallel()
	storagetest.RunRegistry(t, openRegistryModel)
}

func TestRegistryModelPassesTheUnreadableRowSuite(t *testing.T) {
	t.Parallel()
	storagetest.RunRegistryUnreadable(t, func(_ storagetest.T, clock *storagetest.Clock) storagetest.Scribbler {
		m := storagetest.NewRegistryModel(clock.Now)
		return storagetest.Scribbler{
			RegistryHandle: storagetest.RegistryHandle{Registry: m, Reopen: func(storagetest.T) registry.Registry { return m }},
			Row:            func(_ storagetest.T, ref registry.Ref, doc string) { m.Scribble(ref, doc) },
			Audit:          func(_ storagetest.T, e registry.AuditEntry, doc string) { m.ScribbleAudit(e, doc) },
		}
	})
}

// wrongRevisionRegistry is a faulty registry that reports the wrong revision for each change.
type wrongRevisionRegistry struct{ registry.Registry }

func (u wrongRevisionRegistry) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	a, err := u.Registry.Apply(ctx, c)
	a.Revision++
	return a, err
}

func TestRunRegistryCasesPassesTheModelAndFailsAFaultyRegistry(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	if err := storagetest.RunRegistryCases(t.Context(), &out, openRegistryModel); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	if n := strings.Count(out.String(), "PASS registry/"); n < 35 || strings.Contains(out.String(), "FAIL") {
		t.Errorf("%d cases passed, want at least 35 and no failure:\n%s", n, &out)
	}
	out.Reset()
	err := storagetest.RunRegistryCases(t.Context(), &out, func(t storagetest.T, clock *storagetest.Clock) storagetest.RegistryHandle {
		h := openRegistryModel(t, clock)
		h.Registry = wrongRevisionRegistry{h.Registry}
		return h
	})
	if !errors.Is(err, storagetest.ErrFailed) || !strings.Contains(out.String(), "FAIL registry/apply/rows-come-back-whole\n") {
		t.Errorf("error %v, want %v\n%s", err, storagetest.ErrFailed, &out)
	}
}
