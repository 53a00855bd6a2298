package storagetest

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/registry"
)

// Scribbler is an open registry whose stored JSON documents a test can overwrite, to simulate a
// newer Warifu version or a manual edit. Its functions overwrite the document of a row or of an
// audit entry. Both must leave metadata, such as versions, unchanged.
type Scribbler struct {
	RegistryHandle
	Row   func(t T, ref registry.Ref, doc string)
	Audit func(t T, e registry.AuditEntry, doc string)
}

// RunRegistryUnreadable checks that reads report an undecodable row and still return the others.
func RunRegistryUnreadable(t *testing.T, open func(t T, clock *Clock) Scribbler) {
	t.Helper()
	for _, c := range []struct {
		name string
		run  func(*registryEnv, Scribbler)
	}{
		{"load-has-the-others", unreadableLoad}, {"recovers", unreadableRecovers}, {"is-not-overwritten", unreadableStays},
		{"is-deleted-explicitly", unreadableDeleted}, {"lists-have-the-others", unreadableListed},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			e := &registryEnv{T: t, clock: NewClock(Start)}
			s := open(t, e.clock)
			e.RegistryHandle = s.RegistryHandle
			c.run(e, s)
		})
	}
}

// newerConsumer imitates a later version that stores a duration as a string.
const newerConsumer = `{"tenant":7,"name":"a","window_ns":"1h"}`

// badDocs are invalid documents for consumer "a" of tenant 7.
var badDocs = []string{
	``, `{`, `null`, `[]`, `{"tenant":7}`, newerConsumer, `{"tenant":7,"name":"b"}`, `{"tenant":8,"name":"a"}`, `{"tenant":7,"name":"a"}x`, "\xff\x00",
}

// populate creates tenant 7 with consumers "a" and "b" and API keys "k" and "l". It returns the
// registry revision at which only the tenant existed.
func (e *registryEnv) populate() (before registry.Revision) {
	e.Helper()
	e.tenant()
	before = e.load(0).Revision
	e.consumer("a")
	e.consumer("b")
	c := e.change()
	c.Keys = []registry.Write[registry.Key]{registry.Put(aKey("k")), registry.Put(aKey("l"))}
	e.apply(c)
	return before
}

// wantUnreadable checks that Load(since) reports ref as the only unreadable row.
func (e *registryEnv) wantUnreadable(since registry.Revision, ref registry.Ref) registry.Changes {
	e.Helper()
	c := e.load(since)
	if len(c.Unreadable) != 1 || c.Unreadable[0].Ref != ref || !errors.Is(c.Unreadable[0].Err, registry.ErrDocument) || c.Unreadable[0].Doc != nil {
		e.Fatalf("unreadable since %d: %+v, want %s", since, c.Unreadable, ref)
	}
	return c
}

func unreadableLoad(e *registryEnv, s Scribbler) {
	before, ref := e.populate(), registry.ConsumerRef(7, "a")
	want := e.load(0)
	for _, doc := range badDocs {
		s.Row(e.T, ref, doc)
		got := e.wantUnreadable(0, ref)
		if f := got.Unreadable[0]; f.Tenant != 7 || f.Head.Version != want.Consumers[0].Version || f.Revision != want.Consumers[0].Revision {
			e.Fatalf("%q: unreadable row = %+v, want its tenant, version and revision", doc, f)
		}
		wantEqual(e, got.Consumers, want.Consumers[1:])
		wantEqual(e, got.Tenants, want.Tenants)
		wantEqual(e, got.Keys, want.Keys)
		if part := e.wantUnreadable(before, ref); part.Full || len(part.Consumers) != 1 || len(part.Keys) != 2 {
			e.Fatalf("%q: incremental load = %+v, want the other consumer and both keys", doc, part)
		}
		if part := e.load(want.Revision); rowCount(part) != 0 || len(part.Unreadable) != 0 {
			e.Fatalf("%q is reported again: %+v", doc, part)
		}
	}
	e.Registry = e.Reopen(e.T)
	e.wantUnreadable(0, ref)
	s.Row(e.T, registry.TenantRef(7), `{"id":7,"name":7}`)
	s.Row(e.T, registry.Ref{Kind: registry.KindKey, Name: "k"}, `{"id":"k","tenant":7,"secret":"00"}`)
	if got := e.load(0); rowCount(got) != 2 || len(got.Unreadable) != 3 || got.LastTenant != 7 {
		e.Fatalf("Load = %+v, want 2 readable rows, 3 unreadable ones and LastTenant 7", got)
	}
}

func unreadableRecovers(e *registryEnv, s Scribbler) {
	e.populate()
	ref := registry.ConsumerRef(7, "a")
	s.Row(e.T, ref, newerConsumer)
	e.wantUnreadable(0, ref)
	s.Row(e.T, ref, `{"tenant":7,"name":"a","window_ns":3600000000000,"hold":true}`)
	if got := e.load(0); len(got.Unreadable) != 0 || len(got.Consumers) != 2 || !got.Consumers[0].Hold || got.Consumers[0].Window != time.Hour {
		e.Fatalf("Load after the repair = %+v, want both consumers, with the repaired settings", got)
	}
}

// unreadableStays checks that an unreadable row cannot be overwritten, while other rows can.
func unreadableStays(e *registryEnv, s Scribbler) {
	e.populate()
	rows := e.load(0)
	s.Row(e.T, registry.ConsumerRef(7, "a"), newerConsumer)
	s.Row(e.T, registry.Ref{Kind: registry.KindKey, Name: "k"}, `{`)
	for _, version := range []int64{0, 1, rows.Consumers[0].Version, 99} {
		a, k := rows.Consumers[0], rows.Keys[0]
		a.Version, k.Version = version, version
		for _, c := range []registry.Change{
			{Consumers: []registry.Write[registry.Consumer]{registry.Put(a)}},
			{Keys: []registry.Write[registry.Key]{registry.Put(k)}},
			{Consumers: []registry.Write[registry.Consumer]{registry.Put(a), registry.Put(rows.Consumers[1])}},
		} {
			c.ID, c.Audit = e.change().ID, e.change().Audit
			e.wantRejected(c, nil)
		}
	}
	c := e.change()
	c.Consumers = []registry.Write[registry.Consumer]{registry.Put(rows.Consumers[1])}
	c.Keys = []registry.Write[registry.Key]{registry.Put(rows.Keys[1])}
	e.apply(c)
	if got := e.load(0); len(got.Unreadable) != 2 {
		e.Fatalf("Load = %+v, want 2 rows still unreadable", got)
	}
}

func unreadableDeleted(e *registryEnv, s Scribbler) {
	e.populate()
	s.Row(e.T, registry.ConsumerRef(7, "a"), newerConsumer)
	fault := e.wantUnreadable(0, registry.ConsumerRef(7, "a")).Unreadable[0]
	c := e.change()
	c.Consumers = []registry.Write[registry.Consumer]{registry.Delete(registry.Consumer{Head: registry.Head{Version: fault.Head.Version + 1}, Tenant: 7, Name: "a"})}
	e.wantRejected(c, &fault.Ref)
	c = e.change()
	c.Consumers = []registry.Write[registry.Consumer]{registry.Delete(registry.Consumer{Head: fault.Head, Tenant: 7, Name: "a"})}
	e.apply(c)
	if got := e.load(fault.Revision); len(got.Unreadable) != 0 || !slices.ContainsFunc(got.Consumers, func(v registry.Consumer) bool { return v.Name == "a" && v.Deleted }) {
		e.Fatalf("Load after the deletion = %+v, want a tombstone and no unreadable row", got)
	}
	if again := e.consumer("a"); again.Version != fault.Head.Version+2 {
		e.Fatalf("recreated consumer = %+v, want it 2 versions after the unreadable one", again)
	}
	// An unreadable tenant can be overwritten only to start its deletion.
	s.Row(e.T, registry.TenantRef(7), `{`)
	row := aTenant(7, "seven")
	row.Head = e.wantUnreadable(0, registry.TenantRef(7)).Unreadable[0].Head
	for _, row.State = range []registry.TenantState{registry.TenantActive, registry.TenantSuspended} {
		c := e.change()
		c.Tenants = []registry.Write[registry.Tenant]{registry.Put(row)}
		e.wantRejected(c, nil)
	}
	row.State = registry.TenantDeleting
	c = e.change()
	c.Tenants = []registry.Write[registry.Tenant]{registry.Put(row)}
	e.apply(c)
	if got := e.load(0); len(got.Unreadable) != 0 || got.Tenants[0].State != registry.TenantDeleting {
		e.Fatalf("Load = %+v, want a readable tenant in the state TenantDeleting", got)
	}
}

func unreadableListed(e *registryEnv, s Scribbler) {
	e.tenant()
	c := e.change()
	for n := range 3 {
		c.Findings = append(c.Findings, registry.Put(aFinding(n+1)))
		c.Jobs = append(c.Jobs, registry.Put(aJob(n+1)))
		c.Audit = append(c.Audit, registry.AuditEntry{Actor: "a", Action: "b", Tenant: 7, Target: "t"})
	}
	e.apply(c)
	s.Row(e.T, registry.Ref{Kind: registry.KindFinding, Name: id(2).String()}, `{"id":2}`)
	s.Row(e.T, registry.Ref{Kind: registry.KindJob, Name: id(2).String()}, `{`)
	before := e.audit(registry.AuditQuery{Scope: registry.Of(7), Limit: 10})
	s.Audit(e.T, before[1], `{"actor":7}`)
	for _, scope := range []registry.Scope{registry.Of(7), registry.Platform()} {
		f, err := e.Findings(e.Context(), registry.FindingQuery{Scope: scope, Limit: 2})
		if err != nil || len(f.Findings)+len(f.Unreadable) != 2 || f.Cursor == nil {
			e.Fatalf("Findings = %+v, %v; want a page of 2, counting the unreadable one, and a cursor", f, err)
		}
		f, err = e.Findings(e.Context(), registry.FindingQuery{Scope: scope, Limit: 10})
		if err != nil || len(f.Findings) != 2 || len(f.Unreadable) != 1 || f.Unreadable[0].Ref.Name != id(2).String() {
			e.Fatalf("Findings = %+v, %v; want finding 2 unreadable and the other two", f, err)
		}
		j, err := e.Jobs(e.Context(), registry.JobQuery{Scope: scope, Limit: 10})
		if err != nil || len(j.Jobs) != 2 || len(j.Unreadable) != 1 || j.Unreadable[0].State != int16(registry.JobPending) {
			e.Fatalf("Jobs = %+v, %v; want 2 jobs and 1 unreadable pending one", j, err)
		}
		after := e.audit(registry.AuditQuery{Scope: scope, Limit: 10})
		want := registry.AuditEntry{Change: before[1].Change, N: before[1].N, Revision: before[1].Revision, At: before[1].At, Tenant: 7, Err: after[1].Err, Doc: after[1].Doc}
		if !errors.Is(after[1].Err, registry.ErrDocument) {
			e.Fatalf("audit entry = %+v, want ErrDocument", after[1])
		}
		wantEqual(e, after[1], want)
		wantEqual(e, slices.Delete(slices.Clone(after), 1, 2), slices.Delete(slices.Clone(before), 1, 2))
	}
}
