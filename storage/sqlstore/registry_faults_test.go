package sqlstore_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/storagetest"
)

// proxiedRegistry is a registry (the tables of tenants, keys and jobs) behind a fault-injecting proxy.
type proxiedRegistry struct {
	registry.Registry
	proxy *mitm.Proxy
	fault atomic.Pointer[mitm.Fault]
	text  string       // the fault hits round trips whose SQL contains this
	times atomic.Int32 // how many more it hits
}

func (f *proxiedRegistry) decide(trip mitm.Trip) mitm.Fault {
	fault := f.fault.Load()
	if fault == nil {
		return mitm.Fault{}
	}
	for _, sql := range trip.SQL {
		if strings.Contains(strings.ToLower(sql), f.text) && f.times.Add(-1) >= 0 {
			return *fault
		}
	}
	return mitm.Fault{}
}

func (f *proxiedRegistry) inject(text string, times int32, fault mitm.Fault) {
	f.text = text
	f.times.Store(times)
	f.fault.Store(&fault)
}

func newProxiedRegistry(t storagetest.T, url string, clock *storagetest.Clock, d sqlstore.Dialect, change func(*sqlstore.Config)) *proxiedRegistry {
	t.Helper()
	f := &proxiedRegistry{}
	f.proxy, url = startProxy(t, url, d, mitm.Config{Decide: f.decide})
	s := openStore(t, url, clock, 0, change)
	if err := s.AwaitConnections(t.Context()); err != nil {
		t.Fatalf("connect: %v", err)
	}
	f.Registry = s.Registry()
	return f
}

// The proxy imitates CockroachDB's savepoint protocol.
func TestRegistryPassesItsSuiteWithCockroachTransactions(t *testing.T) {
	t.Parallel()
	storagetest.RunRegistry(t, func(t storagetest.T, clock *storagetest.Clock) storagetest.RegistryHandle {
		url := cleanSchema(t)
		return storagetest.RegistryHandle{
			Registry: newProxiedRegistry(t, url, clock, sqlstore.Cockroach, nil),
			Reopen: func(t storagetest.T) registry.Registry {
				return newProxiedRegistry(t, url, clock, sqlstore.Cockroach, nil)
			},
		}
	})
}

// putTenantChange creates tenant 1. n is the change's ID, which makes a resend idempotent.
func putTenantChange(n byte, name string) registry.Change {
	c := registry.Change{ID: registry.ID{n}, Audit: []registry.AuditEntry{{Actor: "a", Action: "b"}}}
	c.Tenants = []registry.Write[registry.Tenant]{registry.Put(registry.Tenant{ID: 1, Name: name, State: registry.TenantActive})}
	return c
}

// One fault hits the statement that takes the registry's lock (registry_meta), the write, or the
// commit, which on CockroachDB is RELEASE SAVEPOINT. Refuse returns an error instead of executing
// the statement, Lose returns it afterwards, and Late executes it after the client has given up.
func TestApplyTakesEffectOnceDespiteAFault(t *testing.T) {
	t.Parallel()
	for d, commit := range map[sqlstore.Dialect]string{sqlstore.Postgres: "commit", sqlstore.Cockroach: "release"} {
		t.Run(fmt.Sprint(d), func(t *testing.T) {
			t.Parallel()
			early := []mitm.Fault{
				{Kind: mitm.Refuse, Code: "40001"}, {Kind: mitm.Lose, Code: "40003"}, {Kind: mitm.DropBefore}, {Kind: mitm.DropAfter},
			}
			for text, faults := range map[string][]mitm.Fault{
				"registry_meta": early, "insert into registry_rows": early,
				commit: append(early[:len(early):len(early)], []mitm.Fault{
					{Kind: mitm.RefuseAtSync, Code: "40001"}, {Kind: mitm.Lose, Code: "40001"}, {Kind: mitm.LoseAtSync, Code: "40003"},
					{Kind: mitm.Lose, Code: "57P01"}, {Kind: mitm.Refuse, Code: "57014"}, {Kind: mitm.DropMidRow}, {Kind: mitm.Late},
				}...),
			} {
				for _, fault := range faults {
					t.Run(text+" "+fault.String(), func(t *testing.T) {
						t.Parallel()
						wantAppliedOnce(t, d, text, fault)
					})
				}
			}
		})
	}
}

func wantAppliedOnce(t *testing.T, d sqlstore.Dialect, text string, fault mitm.Fault) {
	t.Helper()
	f := newProxiedRegistry(t, cleanSchema(t), nil, d, func(c *sqlstore.Config) { c.CallTimeout = 20 * time.Second })
	f.inject(text, 1, fault)
	if fault.Kind == mitm.Late {
		timeOutAtFault(t, f)
	}
	got, err := f.Apply(t.Context(), putTenantChange(1, "one"))
	if err != nil || got.Revision != 1 || got.At == 0 {
		t.Fatalf("Apply = %+v, %v; want revision 1 with a time", got, err)
	}
	if f.times.Load() > 0 {
		t.Fatal("the fault was never injected")
	}
	again, err := f.Apply(t.Context(), putTenantChange(1, "one"))
	if err != nil || again != got {
		t.Fatalf("sent again: %+v, %v; want %+v", again, err, got)
	}
	if _, err := f.Apply(t.Context(), putTenantChange(2, "two")); !errors.Is(err, registry.ErrConflict) {
		t.Fatalf("another change that creates the same tenant: err = %v, want ErrConflict", err)
	}
	c, err := f.Load(t.Context(), 0)
	if err != nil || c.Revision != 1 || len(c.Tenants) != 1 || c.Tenants[0].Version != 1 || c.Tenants[0].Name != "one" {
		t.Fatalf("Load = %+v, %v; want one tenant at version 1 and revision 1", c, err)
	}
	page, err := f.Audit(t.Context(), registry.AuditQuery{Scope: registry.Platform(), Limit: 10})
	if err != nil || len(page.Entries) != 1 {
		t.Fatalf("Audit = %+v, %v; want one entry", page, err)
	}
}

// timeOutAtFault has Apply time out on a trip that the proxy holds back. On a busy machine it may
// time out before it sends that trip, and is then repeated with more time.
func timeOutAtFault(t *testing.T, f *proxiedRegistry) {
	t.Helper()
	for first, timeout := true, 500*time.Millisecond; f.times.Load() > 0; first, timeout = false, 2*timeout {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		_, err := f.Apply(ctx, putTenantChange(1, "one"))
		cancel()
		if err == nil && !first {
			return // the proxy read the previous try's trip after its timeout
		}
		if !errors.Is(err, storage.ErrUnknown) && !errors.Is(err, storage.ErrUnavailable) {
			t.Fatalf("Apply = %v, want ErrUnknown or ErrUnavailable", err)
		}
	}
}

// The fault hits every try. ErrUnavailable promises that nothing was applied, which the store cannot
// know once it has sent COMMIT.
func TestApplyIsUnavailableBeforeCommitAndUnknownAtCommit(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		text  string
		fault mitm.Fault
		want  error
	}{
		{"begin", mitm.Fault{Kind: mitm.Refuse, Code: "53300"}, storage.ErrUnavailable},
		{"registry_meta", mitm.Fault{Kind: mitm.DropAfter}, storage.ErrUnavailable},
		{"insert into registry_rows", mitm.Fault{Kind: mitm.Refuse, Code: "40001"}, storage.ErrUnavailable},
		{"commit", mitm.Fault{Kind: mitm.DropBefore}, storage.ErrUnknown},
		{"commit", mitm.Fault{Kind: mitm.Refuse, Code: "40001"}, storage.ErrUnknown},
	} {
		t.Run(c.text+" "+c.fault.String(), func(t *testing.T) {
			t.Parallel()
			f := newProxiedRegistry(t, cleanSchema(t), nil, sqlstore.Postgres, func(c *sqlstore.Config) { c.CallTimeout = 4 * time.Second })
			f.inject(c.text, 1<<20, c.fault)
			_, err := f.Apply(t.Context(), putTenantChange(1, "one"))
			if !errors.Is(err, c.want) {
				t.Fatalf("error %v, want %v", err, c.want)
			}
			if errors.Is(err, storage.ErrUnknown) && errors.Is(err, storage.ErrUnavailable) {
				t.Fatalf("error %v is both ErrUnknown and ErrUnavailable", err)
			}
			f.times.Store(0)
			if got, err := f.Apply(t.Context(), putTenantChange(1, "one")); err != nil || got.Revision != 1 {
				t.Fatalf("resend = %+v, %v; want revision 1", got, err)
			}
		})
	}
}

func TestRegistryCallsTakeAFixedNumberOfRoundTrips(t *testing.T) {
	t.Parallel()
	f := newProxiedRegistry(t, cleanSchema(t), nil, sqlstore.Postgres, nil)
	a, err := f.Apply(t.Context(), putTenantChange(1, "one"))
	if err != nil {
		t.Fatal(err)
	}
	changes := byte(1)
	for _, c := range []struct {
		what string
		call func() error
		want int
	}{
		{"Load", func() error { _, err := f.Load(t.Context(), 0); return err }, 1},
		{"Load of nothing", func() error { _, err := f.Load(t.Context(), a.Revision); return err }, 1},
		{"Apply", func() error {
			changes++
			_, err := f.Apply(t.Context(), registry.Change{ID: registry.ID{changes}, Audit: []registry.AuditEntry{{Actor: "a", Action: "b"}}})
			return err
		}, 5}, // BEGIN, the lock and reads, the writes, the failover check, and COMMIT
		{"Lease", func() error { _, _, err := f.Lease(t.Context(), "a", "me", time.Minute); return err }, 1},
	} {
		if err := c.call(); err != nil { // the first call prepares the statements
			t.Fatalf("%s: %v", c.what, err)
		}
		f.proxy.Reset()
		if err := c.call(); err != nil {
			t.Fatalf("%s: %v", c.what, err)
		}
		if got := f.proxy.Trips(); got != c.want {
			t.Errorf("%s takes %d trips, want %d", c.what, got, c.want)
		}
	}
}
