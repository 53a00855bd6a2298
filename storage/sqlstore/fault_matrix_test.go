//go:build !race

// These tests make one call at a time, so they run in `make go-process`, without the race detector.

package sqlstore_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
)

// Whatever happens to a statement's round trip, once or persistently, an error that says "not
// applied" wrote nothing, a resend succeeds, and the stored records match the model. A late
// delivery changes nothing that was written after it.
func TestStatementFaultsReportTheOutcomeAndAllowAResend(t *testing.T) {
	t.Parallel()
	ops := operations()
	for _, name := range slices.DeleteFunc(statementNames(t), inActivitySuite) { // see TestActivityFaults
		if strings.HasPrefix(name, "lock_search_") { // see TestAFailedLockSearchOnCockroachFailsOnlyTheLockedKey
			continue
		}
		op, ok := ops[name]
		if !ok {
			t.Errorf("statement %s has no operation that runs it", name)
			continue
		}
		for n, d := range dialects {
			sql := sqlstore.Words(name, d)
			if sql == "" {
				continue
			}
			t.Run(fmt.Sprintf("%s/%s", name, d), func(t *testing.T) {
				t.Parallel()
				l, chosen := newLane(t, d), sampler(t)
				for i, f := range faults {
					for _, times := range []int{1, persistent} {
						if times > 1 && (answers(f) || !lasts(name, i, n)) {
							continue
						}
						if c := (&cell{lane: l, op: op, sql: sql, fault: f, times: times}); chosen() {
							t.Run(c.String(), c.run)
						}
					}
				}
			})
		}
	}
}

// lasts reports whether a fault is also one that lasts. An ordinary run has a quarter
// of those for each statement, each of them on one dialect.
func lasts(statement string, fault, dialect int) bool {
	return soak() || (fault+len(statement)+2*dialect)%8 == 1
}

// TestRegistryFaults is the fault matrix for the statements of the registry. Several
// of them make one trip of Apply's transaction: a fault strikes the whole trip,
// and each is listed all the same, so that one that moves to another trip is
// covered there. What the proxy breaks that no rule can hold is among
// exceptions.
func TestRegistryFaults(t *testing.T) {
	t.Parallel()
	for _, x := range exceptions() {
		t.Logf("known exception: %s", x)
	}
	ops := registryOperations()
	for _, name := range registryStatementNames(t) {
		if len(ops[name]) == 0 {
			t.Errorf("statement %s has no operation that runs it", name)
		}
		for n, d := range dialects {
			sql := sqlstore.Words(name, d)
			if sql == "" {
				continue
			}
			t.Run(fmt.Sprintf("%s/%s", name, d), func(t *testing.T) {
				t.Parallel()
				l, chosen := newLane(t, d), sampler(t)
				for _, op := range ops[name] {
					for i, f := range faults {
						for _, times := range []int{1, persistent} {
							if times > 1 && !lasts(name, i, n) {
								continue
							}
							c := &registryCell{cell: cell{lane: l, sql: sql, fault: f, times: times}, statement: name, dialect: d, op: op}
							if c.tells() && chosen() {
								t.Run(strings.TrimSpace(op.variant+" "+c.String()), c.run)
							}
						}
					}
				}
			})
		}
	}
}

// Each statement meets each fault once, in a sequence of calls that runs them all.
func TestActivityFaults(t *testing.T) {
	t.Parallel()
	for _, name := range statementNames(t) {
		if !inActivitySuite(name) {
			continue
		}
		for _, f := range []mitm.Fault{{Kind: mitm.RefuseAtSync, Code: "40001"}, {Kind: mitm.LoseAtSync, Code: "40003"}, {Kind: mitm.DropAfter}} {
			t.Run(fmt.Sprint(name, "/", f), func(t *testing.T) {
				t.Parallel()
				d := newDoubted(t, name, f)
				d.left.Store(1)
				useActivity(t, d.behind.(*sqlstore.Store), d.clock)
				if d.struck.Load() != 1 {
					t.Error("the statement did not run")
				}
			})
		}
	}
}
