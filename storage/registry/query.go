package registry

import "github.com/warifu/warifu/storage/claim"

// Scope selects the tenants whose rows a query may return. The zero value is invalid, so a query
// that omits its scope is rejected.
type Scope struct {
	tenant   claim.TenantID
	platform bool
	// installation tells Installation from the zero value.
	installation bool
}

// Of returns the scope of one tenant.
func Of(tenant claim.TenantID) Scope { return Scope{tenant: tenant} }

// Platform returns the scope of all tenants and of the installation itself.
func Platform() Scope { return Scope{platform: true} }

// Installation returns the scope of the rows that belong to no tenant. Its tenant is 0.
func Installation() Scope { return Scope{installation: true} }

// Tenant returns the scope's tenant, or 0 and true for the platform scope.
func (s Scope) Tenant() (id claim.TenantID, all bool) { return s.tenant, s.platform }

// Shows reports whether the scope includes a tenant's rows.
func (s Scope) Shows(tenant claim.TenantID) bool { return s.platform || s.tenant == tenant }

// Mark returns the tenant ID, or -1 for the platform. Drivers put it in page cursors, so that a
// cursor is valid only for the scope that issued it.
func (s Scope) Mark() claim.TenantID {
	if s.platform {
		return -1
	}
	return s.tenant
}

// AuditQuery selects a page of the audit log.
type AuditQuery struct {
	Scope       Scope
	From, Until claim.Time // Until is exclusive; 0 means unbounded
	Cursor      []byte     // nil for the first page
	Limit       int        // 1–PageMax
}

// AuditPage is one page. A nil Cursor ends the list.
type AuditPage struct {
	Entries []AuditEntry
	Cursor  []byte
}

// FindingQuery selects a page of findings.
type FindingQuery struct {
	Scope  Scope
	States []FindingState // nil: all
	Cursor []byte
	Limit  int
	// Wanted, unless zero, is the one finding that the caller is searching for. A driver may then
	// leave out the others.
	Wanted ID
}

// FindingPage is one page. A nil Cursor ends the list.
type FindingPage struct {
	Findings   []Finding
	Unreadable []Fault
	Cursor     []byte
}

// JobQuery selects a page of jobs.
type JobQuery struct {
	Scope  Scope
	States []JobState // nil: all
	Cursor []byte
	Limit  int
}

// JobPage is one page. A nil Cursor ends the list.
type JobPage struct {
	Jobs       []Job
	Unreadable []Fault
	Cursor     []byte
}

// List is the drivers' common form of FindingQuery and JobQuery.
type List struct {
	Kind   Kind
	Scope  Scope
	States []int16 // never empty
	Cursor []byte
	Limit  int
}

// List validates the query and converts it for a driver.
func (q *FindingQuery) List() (List, error) {
	return newList(KindFinding, q.Scope, q.States, int16(FindingResolved), q.Cursor, q.Limit)
}

// List validates the query and converts it for a driver.
func (q *JobQuery) List() (List, error) {
	return newList(KindJob, q.Scope, q.States, int16(JobCancelled), q.Cursor, q.Limit)
}

func newList[S ~uint8](kind Kind, scope Scope, states []S, last int16, cursor []byte, limit int) (List, error) {
	l := List{Kind: kind, Scope: scope, Cursor: cursor, Limit: limit}
	for _, s := range states {
		if s < 1 || int16(s) > last {
			return l, invalid("states", "contains %d; states must be between 1 and %d", s, last)
		}
		l.States = append(l.States, int16(s))
	}
	if len(states) == 0 {
		for s := int16(1); s <= last; s++ {
			l.States = append(l.States, s)
		}
	}
	return l, checkPage(scope, limit)
}

// Check validates the query.
func (q *AuditQuery) Check() error {
	if q.From < 0 || q.Until < 0 || q.Until != 0 && q.Until < q.From {
		return invalid("audit", "has an invalid time range from %d until %d", q.From, q.Until)
	}
	return checkPage(q.Scope, q.Limit)
}

func checkPage(s Scope, limit int) error {
	if !s.platform && !s.installation && (s.tenant < 1 || s.tenant > TenantIDMax) {
		return invalid("scope", "must name a tenant or the platform")
	}
	if limit < 1 || limit > PageMax {
		return invalid("limit", "is %d; it must be between 1 and %d", limit, PageMax)
	}
	return nil
}
