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

// Whatever happens to a statement's round trip, once or persistently, an error that means "not
// applied" wrote nothing, a resend succeeds, and the stored records match the model. A late
// delivery changes nothing that was written after it. faultCase.run makes these checks for each
// statement, dialect and fault. An ordinary run samples half of the cases.
func TestStatementFaultsReportTheOutcomeAndAllowAResend(t *testing.T) {
	t.Parallel()
	ops := operations()
	for _, name := range slices.DeleteFunc(statementNames(t), inActivitySuite) { // see TestActivityStatementsSurviveASingleFault
		if strings.HasPrefix(name, "lock_search_") { // see TestAFailedLockSearchOnCockroachFailsOnlyTheLockedKey
			continue
		}
		op, ok := ops[name]
		if !ok {
			t.Errorf("statement %s has no operation that runs it", name)
			continue
		}
		for n, d := range dialects {
			sql := sqlstore.StatementSQL(name, d)
			if sql == "" {
				continue
			}
			t.Run(fmt.Sprintf("%s/%s", name, d), func(t *testing.T) {
				t.Parallel()
				l, chosen := newFaultFixture(t, d), sampler(t)
				for i, f := range matrixFaults {
					for _, times := range []int{1, everyTry} {
						if times > 1 && (deliversResponse(f) || !runsPersistently(name, i, n)) {
							continue
						}
						if c := (&faultCase{faultFixture: l, op: op, sql: sql, fault: f, times: times}); chosen() {
							t.Run(c.String(), c.run)
						}
					}
				}
			})
		}
	}
}

// runsPersistently reports whether a fault is also injected on every try. An ordinary run does that
// for a quarter of the faults of each statement, each on one dialect.
func runsPersistently(statement string, fault, dialect int) bool {
	return soak() || (fault+len(statement)+2*dialect)%8 == 1
}

// The same guarantees hold for the registry of tenants, keys and jobs, except in the cases that
// knownDeviations lists.
// Several statements share one round trip of Apply, and a fault hits the whole trip. Each is still
// listed, so that it stays covered if it moves to another trip.
func TestRegistryFaultsReportTheOutcomeAndAllowAResend(t *testing.T) {
	t.Parallel()
	for _, x := range knownDeviations() {
		t.Logf("known deviation: %s", x)
	}
	ops := registryOperations()
	for _, name := range registryStatementNames(t) {
		if len(ops[name]) == 0 {
			t.Errorf("statement %s has no operation that runs it", name)
		}
		for n, d := range dialects {
			sql := sqlstore.StatementSQL(name, d)
			if sql == "" {
				continue
			}
			t.Run(fmt.Sprintf("%s/%s", name, d), func(t *testing.T) {
				t.Parallel()
				l, chosen := newFaultFixture(t, d), sampler(t)
				for _, op := range ops[name] {
					for i, f := range matrixFaults {
						for _, times := range []int{1, everyTry} {
							if times > 1 && !runsPersistently(name, i, n) {
								continue
							}
							c := &registryFaultCase{faultCase: faultCase{faultFixture: l, sql: sql, fault: f, times: times}, statement: name, dialect: d, op: op}
							if c.addsCoverage() && chosen() {
								t.Run(strings.TrimSpace(op.variant+" "+c.String()), c.run)
							}
						}
					}
				}
			})
		}
	}
}

// Each statement for traffic counts (activity) and erasure meets each fault once. runActivityStatements sends
// them all and checks their results.
func TestActivityStatementsSurviveASingleFault(t *testing.T) {
	t.Parallel()
	for _, name := range statementNames(t) {
		if !inActivitySuite(name) {
			continue
		}
		for _, f := range []mitm.Fault{{Kind: mitm.RefuseAtSync, Code: "40001"}, {Kind: mitm.LoseAtSync, Code: "40003"}, {Kind: mitm.DropAfter}} {
			t.Run(fmt.Sprint(name, "/", f), func(t *testing.T) {
				t.Parallel()
				d := newStatementFault(t, name, f)
				d.faultsLeft.Store(1)
				runActivityStatements(t, d.proxied.(*sqlstore.Store), d.clock)
				if d.faultsInjected.Load() != 1 {
					t.Error("the statement did not run")
				}
			})
		}
	}
}
