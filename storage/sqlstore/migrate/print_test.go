package migrate

import (
	"context"
	"errors"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// psql runs a script with no special options, such as ON_ERROR_STOP.
func psql(t *testing.T, to, script string) (string, error) {
	t.Helper()
	u, err := url.Parse(to)
	if err != nil {
		t.Fatal(err)
	}
	path := u.Query().Get("search_path") // libpq does not accept it in a URL
	u.RawQuery = "sslmode=disable"
	cmd := exec.CommandContext(t.Context(), "psql", "--no-psqlrc", "-q", "-f", "-", u.String())
	cmd.Env = append(os.Environ(), "PGOPTIONS=-c search_path="+path+" -c client_min_messages=warning")
	cmd.Stdin = strings.NewReader(script)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func printedScript(t *testing.T, dialect Dialect, steps []Step) string {
	t.Helper()
	var b strings.Builder
	if err := Print(&b, dialect, steps); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// Print writes the migration as a script, for an operator to run instead of Up.
func TestPrintedScriptProducesTheSameSchemaAsUp(t *testing.T) {
	t.Parallel()
	steps := loadSteps(t, Postgres, nil)
	byUp, _ := newEmptySchema(t)
	mustUp(t, newMigrator(t, Config{DB: byUp}), allStepIDs...)
	want := dumpSchema(t, byUp, true)
	printed := printedScript(t, Postgres, steps)

	byPsql, to := newEmptySchema(t)
	if out, err := psql(t, to, printed); err != nil || out != "" {
		t.Fatalf("psql = %v, want success and no output: %s", err, out)
	}
	if got := dumpSchema(t, byPsql, true); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	mustUp(t, newMigrator(t, Config{DB: byPsql})) // Up finds nothing to apply

	// As one message, in which statements have no transactions of their own.
	simple, _ := newEmptySchema(t)
	mustExec(t, simple, printedScript(t, Cockroach, steps))
	if got := dumpSchema(t, simple, true); got != want {
		t.Errorf("as one message: got\n%swant\n%s", got, want)
	}
}

func TestScriptOfPendingStepsCompletesAPartialMigration(t *testing.T) {
	t.Parallel()
	steps := loadSteps(t, Postgres, nil)
	whole, _ := newEmptySchema(t)
	mustUp(t, newMigrator(t, Config{DB: whole}), allStepIDs...)
	want := dumpSchema(t, whole, false)
	for n := 1; n <= len(steps); n++ {
		pool, to := newEmptySchema(t)
		mustUp(t, newMigrator(t, Config{DB: pool, Steps: steps[:n]}), allStepIDs[:n]...)
		s, err := newMigrator(t, Config{DB: pool}).Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		out, err := psql(t, to, printedScript(t, Postgres, s.Pending))
		if got := dumpSchema(t, pool, false); err != nil || out != "" || got != want {
			t.Errorf("after %d: %v, %s, got\n%swant\n%s", n, err, out, got, want)
		}
	}
	if got := printedScript(t, Postgres, nil); got != "" {
		t.Errorf("script of no steps = %q, want it empty", got)
	}
}

func TestPrintedScriptStopsAtAnErrorAndCanBeRerun(t *testing.T) {
	t.Parallel()
	pool, to := newEmptySchema(t)
	printed := printedScript(t, Postgres, loadSteps(t, Postgres, nil))
	mustExec(t, pool, `CREATE TABLE owners (other INT8)`) // file 002 skips the existing table, and both steps of file 005 need its missing id column
	if out, err := psql(t, to, printed); err == nil {
		t.Fatalf("psql succeeded despite a failing statement: %s", out)
	}
	s, err := newMigrator(t, Config{DB: pool}).Status(t.Context())
	if err != nil || s.Version != 4 || len(s.Pending) != 2 {
		t.Errorf("status = %+v, %v; want version 4 with 2 steps pending", s, err)
	}
	mustExec(t, pool, `DROP TABLE owners`)
	if out, err := psql(t, to, printed); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	mustUp(t, newMigrator(t, Config{DB: pool}))
}

// The script runs just before the migrator's sixth step, which creates a unique index.
func TestPrintedScriptFencesARunningMigrator(t *testing.T) {
	t.Parallel()
	pool, to := newEmptySchema(t)
	steps := loadSteps(t, Postgres, nil)
	m := newMigrator(t, Config{DB: &hookedDB{pool: pool, around: onceBefore("CREATE UNIQUE INDEX", func(context.Context) error {
		out, err := psql(t, to, printedScript(t, Postgres, steps))
		if err != nil {
			t.Errorf("%v: %s", err, out)
		}
		return nil
	})}})
	applied, err := m.Up(t.Context())
	if !errors.Is(err, ErrLeaseLost) || len(applied) != 5 {
		t.Errorf("Up = %v, %v; want 5 steps and ErrLeaseLost", stepIDs(applied), err)
	}
	mustUp(t, m)
}
