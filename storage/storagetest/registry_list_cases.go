package storagetest

import (
	"errors"
	"slices"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

func (e *registryEnv) audit(q registry.AuditQuery) []registry.AuditEntry {
	e.Helper()
	return pages(e, q.Limit, func(cursor []byte) ([]registry.AuditEntry, []byte, error) {
		q.Cursor = cursor
		p, err := e.Audit(e.Context(), q)
		return p.Entries, p.Cursor, err
	})
}

func (e *registryEnv) findings(q registry.FindingQuery) []registry.Finding {
	e.Helper()
	return pages(e, q.Limit, func(cursor []byte) ([]registry.Finding, []byte, error) {
		q.Cursor = cursor
		p, err := e.Findings(e.Context(), q)
		return p.Findings, p.Cursor, err
	})
}

func (e *registryEnv) jobs(q registry.JobQuery) []registry.Job {
	e.Helper()
	return pages(e, q.Limit, func(cursor []byte) ([]registry.Job, []byte, error) {
		q.Cursor = cursor
		p, err := e.Jobs(e.Context(), q)
		return p.Jobs, p.Cursor, err
	})
}

func pages[R any](e *registryEnv, limit int, page func([]byte) ([]R, []byte, error)) []R {
	e.Helper()
	var all []R
	var cursor []byte
	for range pagesMax {
		rows, next, err := page(cursor)
		if err != nil {
			e.Fatalf("list: %v", err)
		}
		if len(rows) > limit {
			e.Fatalf("a page of %d has %d rows", limit, len(rows))
		}
		all = append(all, rows...)
		if next == nil {
			return all
		}
		cursor = next
	}
	e.Fatalf("the list does not end within %d pages", pagesMax)
	return nil
}

var pageLimits = []int{1, 2, 3, 7, registry.PageMax}

// A finding is a problem that is recorded for an operator. A Scope selects the rows of one tenant (Of),
// those without a tenant (Installation), or all rows (Platform).
var registryListCases = []registryCase{
	{"audit/newest-first-by-tenant-and-time", registryAudit},
	{"audit/swap-replaces-only-the-document", registryAuditSwap},
	{"findings/newest-first-by-tenant-and-state", func(e *registryEnv) {
		e.twoTenants()
		var all []registry.Finding
		for n := range 9 {
			f := aFinding(9 - n) // later findings get smaller IDs
			f.Tenant = claim.TenantID([]int{7, 8, 0}[n%3])
			f.State = registry.FindingState(1 + n/3)
			all = append(all, f)
		}
		e.putFindings(all[:4])
		e.clock.Advance(time.Second)
		e.putFindings(all[4:])
		stored := e.findings(registry.FindingQuery{Scope: registry.Platform(), Limit: 100})
		if len(stored) != len(all) {
			e.Fatalf("%d findings, want %d", len(stored), len(all))
		}
		for i := 1; i < len(stored); i++ {
			a, b := stored[i-1], stored[i]
			if a.Created < b.Created || a.Created == b.Created && a.ID.String() <= b.ID.String() {
				e.Fatalf("finding %v created at %d is listed before %v created at %d, want newest first", a.ID, a.Created, b.ID, b.Created)
			}
		}
		for _, scope := range []registry.Scope{registry.Of(7), registry.Of(8), registry.Platform(), registry.Installation(), registry.Of(9)} {
			for _, states := range [][]registry.FindingState{nil, {1}, {1, 3}, {2}, {1, 2, 3}} {
				var want []registry.Finding
				for _, f := range stored {
					if scope.Shows(f.Tenant) && (states == nil || slices.Contains(states, f.State)) {
						want = append(want, f)
					}
				}
				for _, limit := range pageLimits {
					wantEqual(e, e.findings(registry.FindingQuery{Scope: scope, States: states, Limit: limit}), want)
				}
			}
		}
	}},
	// An update does not move a finding in the list, and a deletion removes it.
	{"findings/keep-their-place-and-go", func(e *registryEnv) {
		e.tenant()
		e.putFindings([]registry.Finding{aFinding(1)})
		e.clock.Advance(time.Second)
		e.putFindings([]registry.Finding{aFinding(2)})
		q := registry.FindingQuery{Scope: registry.Of(7), Limit: 10}
		old := e.findings(q)[1]
		old.State, old.Assignee = registry.FindingResolved, "me"
		c := e.change()
		c.Findings = []registry.Write[registry.Finding]{registry.Put(old)}
		e.apply(c)
		got := e.findings(q)
		if len(got) != 2 || got[1].ID != id(1) || got[1].Assignee != "me" || got[1].Version != 2 {
			e.Fatalf("findings = %+v, want the updated one still second, at version 2", got)
		}
		c = e.change()
		c.Findings = []registry.Write[registry.Finding]{registry.Delete(got[1])}
		e.apply(c)
		if got := e.findings(q); len(got) != 1 || got[0].ID != id(2) {
			e.Fatalf("findings after the deletion = %+v, want only finding 2", got)
		}
		if got := e.findings(registry.FindingQuery{Scope: registry.Platform(), Limit: 10}); len(got) != 1 {
			e.Fatalf("platform findings after the deletion = %+v, want 1", got)
		}
	}},
	{"jobs/newest-first-by-tenant-and-state", func(e *registryEnv) {
		e.twoTenants()
		for n := range 6 {
			j := aJob(n + 1)
			j.Tenant, j.State = claim.TenantID(7+n%2), registry.JobState(1+n%5)
			c := e.change()
			c.Jobs = []registry.Write[registry.Job]{registry.Put(j)}
			e.apply(c)
			e.clock.Advance(time.Second)
		}
		// Tenant 8 has the jobs 2 (running), 4 (failed) and 6 (pending).
		for _, limit := range pageLimits {
			var got []int
			for _, j := range e.jobs(registry.JobQuery{Scope: registry.Of(8), States: []registry.JobState{registry.JobRunning, registry.JobFailed}, Limit: limit}) {
				got = append(got, int(j.ID[15]))
			}
			wantEqual(e, got, []int{4, 2})
			if n := len(e.jobs(registry.JobQuery{Scope: registry.Platform(), Limit: limit})); n != 6 {
				e.Fatalf("%d jobs, want 6", n)
			}
		}
	}},
	{"lists/refuse-what-they-cannot-mean", registryBadQueries},
}

func (e *registryEnv) twoTenants() {
	e.Helper()
	c := e.change()
	c.Tenants = []registry.Write[registry.Tenant]{registry.Put(aTenant(7, "seven")), registry.Put(aTenant(8, "eight"))}
	c.Audit = []registry.AuditEntry{{Actor: "system", Action: "setup"}}
	e.apply(c)
}

func (e *registryEnv) putFindings(fs []registry.Finding) {
	e.Helper()
	c := e.change()
	c.Audit = nil
	for _, f := range fs {
		c.Findings = append(c.Findings, registry.Put(f))
	}
	e.apply(c)
}

func registryAudit(e *registryEnv) {
	e.twoTenants()
	start := e.now()
	for n := range 10 {
		c := e.change()
		c.Audit = nil
		for i := range 1 + n%3 {
			c.Audit = append(c.Audit, registry.AuditEntry{
				Tenant: claim.TenantID([]int{7, 8, 0}[(n+i)%3]), Actor: "a", Action: "x", Target: id(10*n + i).String(),
			})
		}
		e.apply(c)
		if n%2 == 1 { // pairs of changes share a timestamp
			e.clock.Advance(time.Second)
		}
	}
	all := e.audit(registry.AuditQuery{Scope: registry.Platform(), Limit: registry.PageMax})
	for i := 1; i < len(all); i++ {
		a, b := all[i-1], all[i]
		if a.At < b.At || a.Revision < b.Revision || a.Revision == b.Revision && a.N <= b.N {
			e.Fatalf("entry %+v is listed before %+v, want newest first", a, b)
		}
	}
	// There is 1 entry from the setup, and 1 + 2 + 3 + 1 + ... = 19 from the ten changes.
	if len(all) != 20 {
		e.Fatalf("%d entries, want 20", len(all))
	}
	second := claim.Time(time.Second / time.Microsecond)
	for _, scope := range []registry.Scope{registry.Of(7), registry.Of(8), registry.Platform(), registry.Installation(), registry.Of(9)} {
		for _, span := range [][2]claim.Time{{0, 0}, {start + second, 0}, {0, start + second}, {start + second, start + 3*second}, {start + 1, start + second}} {
			var want []registry.AuditEntry
			for _, a := range all {
				if scope.Shows(a.Tenant) && a.At >= span[0] && (span[1] == 0 || a.At < span[1]) {
					want = append(want, a)
				}
			}
			for _, limit := range pageLimits {
				wantEqual(e, e.audit(registry.AuditQuery{Scope: scope, From: span[0], Until: span[1], Limit: limit}), want)
			}
		}
	}
}

func registryBadQueries(e *registryEnv) {
	e.twoTenants()
	for n := range 4 {
		e.putFindings([]registry.Finding{aFinding(n + 1)})
		c := e.change()
		c.Jobs = []registry.Write[registry.Job]{registry.Put(aJob(n + 1))}
		e.apply(c)
	}
	lists := map[string]func(registry.Scope, []byte, int) ([]byte, error){
		"audit": func(s registry.Scope, cursor []byte, limit int) ([]byte, error) {
			p, err := e.Audit(e.Context(), registry.AuditQuery{Scope: s, Cursor: cursor, Limit: limit})
			return p.Cursor, err
		},
		"findings": func(s registry.Scope, cursor []byte, limit int) ([]byte, error) {
			p, err := e.Findings(e.Context(), registry.FindingQuery{Scope: s, Cursor: cursor, Limit: limit})
			return p.Cursor, err
		},
		"jobs": func(s registry.Scope, cursor []byte, limit int) ([]byte, error) {
			p, err := e.Jobs(e.Context(), registry.JobQuery{Scope: s, Cursor: cursor, Limit: limit})
			return p.Cursor, err
		},
	}
	cursors := map[string][]byte{}
	for name, list := range lists {
		for _, limit := range []int{0, -1, registry.PageMax + 1} {
			if _, err := list(registry.Of(7), nil, limit); !errors.Is(err, registry.ErrInvalid) {
				e.Errorf("%s with limit %d = %v, want ErrInvalid", name, limit, err)
			}
		}
		for _, s := range []registry.Scope{{}, registry.Of(0), registry.Of(-1)} {
			if _, err := list(s, nil, 1); !errors.Is(err, registry.ErrInvalid) {
				e.Errorf("%s without a scope = %v, want ErrInvalid", name, err)
			}
		}
		cursor, err := list(registry.Of(7), nil, 1)
		if err != nil || cursor == nil {
			e.Fatalf("%s: error %v, want a page with a cursor", name, err)
		}
		cursors[name] = cursor
	}
	for name, list := range lists {
		for other, cursor := range cursors {
			if _, err := list(registry.Of(7), cursor, 1); other != name && !errors.Is(err, storage.ErrCursor) {
				e.Errorf("%s accepted a cursor of %s: %v", name, other, err)
			}
		}
		for _, s := range []registry.Scope{registry.Of(8), registry.Platform()} {
			if _, err := list(s, cursors[name], 1); !errors.Is(err, storage.ErrCursor) {
				e.Errorf("%s accepted the cursor of another tenant: %v", name, err)
			}
		}
		for _, garbage := range garbageCursors() {
			if _, err := list(registry.Of(7), garbage, 1); !errors.Is(err, storage.ErrCursor) {
				e.Errorf("%s: cursor %q: error %v, want %v", name, garbage, err, storage.ErrCursor)
			}
		}
	}
	if _, err := e.Findings(e.Context(), registry.FindingQuery{Scope: registry.Of(7), States: []registry.FindingState{9}, Limit: 1}); !errors.Is(err, registry.ErrInvalid) {
		e.Errorf("Findings in state 9 = %v, want ErrInvalid", err)
	}
	if _, err := e.Audit(e.Context(), registry.AuditQuery{Scope: registry.Of(7), From: 2, Until: 1, Limit: 1}); !errors.Is(err, registry.ErrInvalid) {
		e.Errorf("Audit of an empty range = %v, want ErrInvalid", err)
	}
}

func registryAuditSwap(e *registryEnv) {
	c := e.change()
	c.Audit = append(c.Audit, c.Audit[0])
	applied := e.apply(c)
	q := registry.AuditQuery{Scope: registry.Of(7), Limit: 10}
	want := e.audit(q)
	read := want[0]
	swap := func(reason string, wantSwapped bool) {
		e.Helper()
		doc := []byte(`{"tenant":7,"actor":"key-1","action":"test","unknown":1,"reason":"` + reason + `"}`)
		if swapped, err := e.SwapAudit(e.Context(), &read, doc); err != nil || swapped != wantSwapped {
			e.Fatalf("SwapAudit(%s) = %v, %v; want %v", reason, swapped, err, wantSwapped)
		}
		if wantSwapped {
			want[0].Reason, want[0].Doc = reason, doc
		}
	}
	e.clock.Advance(time.Second)
	swap("first", true)
	swap("first", true) // a resend
	swap("second", false)
	if _, err := e.SwapAudit(e.Context(), &want[0], []byte("{")); !errors.Is(err, registry.ErrInvalid) {
		e.Fatalf("SwapAudit with broken JSON = %v, want ErrInvalid", err)
	}
	e.Registry = e.Reopen(e.T)
	wantEqual(e, e.audit(q), want)
	wantEqual(e, e.audit(registry.AuditQuery{Scope: registry.Platform(), Limit: 10}), want)
	if again, err := e.Apply(e.Context(), c); err != nil || again != applied || e.load(0).Revision != applied.Revision {
		e.Fatalf("resent change = %+v, %v; want %+v, and no new revision", again, err, applied)
	}
}
