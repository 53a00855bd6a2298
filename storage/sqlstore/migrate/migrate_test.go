package migrate

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"
)

// A step is one statement of a migration file, and a version is a file's number. The fixture's five
// files have 2, 1, 1, 3 and 2 steps. mustUp's further arguments are the steps that Up must apply.
func TestUpAppliesEveryStepToAnEmptySchemaOnce(t *testing.T) {
	t.Parallel()
	pool, _ := newEmptySchema(t)
	m := newMigrator(t, Config{DB: pool})
	s, err := m.Status(t.Context())
	if err != nil || s.Version != 0 || s.Known != 5 || len(s.Pending) != len(allStepIDs) || s.Newer || s.Holder != "" {
		t.Fatalf("status of an empty schema = %+v, %v; want version 0 with all steps pending", s, err)
	}
	if got := dumpSchema(t, pool, true); got != "nothing yet\n" {
		t.Fatalf("Status changed the schema: %s", got)
	}
	mustUp(t, m, allStepIDs...)
	s, err = m.Status(t.Context())
	if err != nil || s.Version != 5 || len(s.Pending) != 0 || s.Newer || s.Holder != "" {
		t.Fatalf("status after Up = %+v, %v; want version 5 with nothing pending", s, err)
	}
	got := dumpSchema(t, pool, true)
	// The version row (version 5, lease free, fence 1), two recorded steps, an index, and the owners.
	for _, want := range []string{"1 5 0  1\n", "3 1 003_zones.cockroach.sql ", "2 1 002_owners.postgres.sql ", "things_owner_idx", "1\n3\n"} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in\n%s", want, got)
		}
	}
	// A second Up writes nothing.
	mustUp(t, m)
	if again := dumpSchema(t, pool, true); again != got {
		t.Errorf("second up changed something:\n%s", again)
	}
}

func TestUpToDateSchemaNeedsNoWriteAccess(t *testing.T) {
	t.Parallel()
	pool, url := newEmptySchema(t)
	mustUp(t, newMigrator(t, Config{DB: pool}), allStepIDs...)
	reader := connect(t, url+"&default_transaction_read_only=on")
	m := newMigrator(t, Config{DB: reader})
	mustUp(t, m)
	if _, err := m.Status(t.Context()); err != nil {
		t.Error(err)
	}
	if err := Check(t.Context(), reader, 5); err != nil {
		t.Error(err)
	}
}

func TestMigratingStepByStepEqualsMigratingAtOnce(t *testing.T) {
	t.Parallel()
	pool, _ := newEmptySchema(t)
	steps := loadSteps(t, Postgres, nil)
	for n := range steps {
		mustUp(t, newMigrator(t, Config{DB: pool, Steps: steps[:n+1]}), steps[n].ID())
	}
	other, _ := newEmptySchema(t)
	mustUp(t, newMigrator(t, Config{DB: other}), allStepIDs...)
	if got, want := dumpSchema(t, pool, false), dumpSchema(t, other, false); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestConcurrentUpsRunEachStepOnce(t *testing.T) {
	t.Parallel()
	for _, n := range []int{2, 8} {
		for round := range 4 {
			t.Run(fmt.Sprintf("%d/%d", n, round), func(t *testing.T) {
				t.Parallel()
				_, url := newEmptySchema(t)
				pool := connect(t, url+"&default_transaction_isolation="+[]string{"serializable", "read%20committed"}[round%2])
				var mu sync.Mutex
				var all []string
				ran := map[string]int{}
				shared := newMigrator(t, Config{DB: &hookedDB{pool: pool, around: func(_ context.Context, _ int, sql string, run func() error) error {
					err := run()
					mu.Lock()
					defer mu.Unlock()
					if err == nil {
						ran[sql]++
					}
					return err
				}}, Lease: 20 * time.Second})
				var ups sync.WaitGroup
				for range n {
					ups.Go(func() { // one Migrator, so one owner's name, for all
						applied, err := shared.Up(t.Context())
						if err != nil {
							t.Error(err)
						}
						mu.Lock()
						defer mu.Unlock()
						all = append(all, stepIDs(applied)...)
					})
				}
				ups.Wait()
				if strings.Join(all, " ") != strings.Join(allStepIDs, " ") {
					t.Errorf("applied %v, want every step once, in order", all)
				}
				for _, s := range loadSteps(t, Postgres, nil) {
					if s.SQL != "" && ran[s.statement()] != 1 {
						t.Errorf("%s ran %d times, want once", s.ID(), ran[s.statement()])
					}
				}
			})
		}
	}
}

func TestUpRejectsEditsToAppliedStatements(t *testing.T) {
	t.Parallel()
	pool, _ := newEmptySchema(t)
	mustUp(t, newMigrator(t, Config{DB: pool}), allStepIDs...)
	want := dumpSchema(t, pool, true)
	things := migrationFiles["001_things.sql"]
	for name, c := range map[string]struct {
		file, text string
		wantErr    string // part of the error; empty if the edit is allowed
	}{
		"first statement changed":  {"001_things.sql", strings.Replace(things, "'none'", "'some'", 1), "statement 1 of 001_things.sql differs"},
		"second statement changed": {"001_things.sql", strings.Replace(things, "things (name)", "things (name, id)", 1), "statement 2 of 001_things.sql differs"},
		"statement added":          {"001_things.sql", things + "DROP TABLE IF EXISTS things;\n", "statement 3 of 001_things.sql was added"},
		"statement removed":        {"004_more.sql", migrationFiles["004_more.sql"][:strings.LastIndex(migrationFiles["004_more.sql"], "ALTER TABLE")], "statement 3 of 004_more.sql was applied but is no longer"},
		"other dialect's file":     {"003_zones.cockroach.sql", "-- only: so\nDROP TABLE IF EXISTS zones;\n", ""},
		"comments changed":         {"001_things.sql", "-- Better words.\n" + strings.ReplaceAll(things, "-- of the thing", "-- its name"), ""},
		"line endings changed":     {"001_things.sql", strings.ReplaceAll(things, "\n", "\r\n"), ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			changed := loadSteps(t, Postgres, map[string]string{c.file: c.text, "006_new.sql": "DROP TABLE IF EXISTS things;\n"})
			if c.wantErr == "" {
				changed = loadSteps(t, Postgres, map[string]string{c.file: c.text})
			}
			m := newMigrator(t, Config{DB: pool, Steps: changed})
			applied, err := m.Up(t.Context())
			_, statusErr := m.Status(t.Context())
			for _, err := range []error{err, statusErr} {
				if c.wantErr == "" && err != nil {
					t.Error(err)
				}
				if c.wantErr != "" && (!errors.Is(err, ErrChanged) || !strings.Contains(err.Error(), c.wantErr)) {
					t.Errorf("got %v, want %s", err, c.wantErr)
				}
			}
			if got := dumpSchema(t, pool, true); got != want || len(applied) > 0 {
				t.Errorf("applied %v, want no change; the schema is\n%s", applied, got)
			}
		})
	}
}

func TestUpLeavesANewerSchemaAlone(t *testing.T) {
	t.Parallel()
	steps := loadSteps(t, Postgres, nil)
	for name, c := range map[string]struct {
		applied, known int   // steps in the database, and steps that this migrator has
		newer          bool  // the expected Status.Newer
		version        int64 // the last file that is completely applied
	}{
		"whole file":   {9, 4, true, 5},
		"part of next": {5, 4, true, 3},
		"the same":     {4, 4, false, 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool, _ := newEmptySchema(t)
			mustUp(t, newMigrator(t, Config{DB: pool, Steps: steps[:c.applied]}), allStepIDs[:c.applied]...)
			// This migrator has the first 4 steps, which are files 1 to 3.
			m := newMigrator(t, Config{DB: pool, Steps: steps[:c.known]})
			s, err := m.Status(t.Context())
			if err != nil || s.Newer != c.newer || s.Version != c.version || s.Known != 3 || len(s.Pending) != 0 {
				t.Errorf("status = %+v, %v; want version %d, newer %t, nothing pending", s, err, c.version, c.newer)
			}
			want := dumpSchema(t, pool, true)
			mustUp(t, m)
			if got := dumpSchema(t, pool, true); got != want {
				t.Errorf("Up changed the schema to\n%s", got)
			}
		})
	}
}

func TestCheckFailsUntilTheNeededVersionIsComplete(t *testing.T) {
	t.Parallel()
	pool, _ := newEmptySchema(t)
	steps := loadSteps(t, Postgres, nil)
	check := func(need int64, ok bool) {
		t.Helper()
		err := Check(t.Context(), pool, need)
		if ok && err != nil {
			t.Errorf("Check(%d) = %v, want nil", need, err)
		}
		if !ok && (!errors.Is(err, ErrOld) || !strings.Contains(err.Error(), "run `warifu migrate up`")) {
			t.Errorf("Check(%d) = %v, want ErrOld with the command to run", need, err)
		}
	}
	check(1, false)
	mustExec(t, pool, createSteps)
	mustExec(t, pool, createSchema)
	check(1, false) // the row is missing
	mustUp(t, newMigrator(t, Config{DB: pool, Steps: steps[:6]}), allStepIDs[:6]...)
	check(3, true)
	check(4, false) // two of its statements are missing
	mustUp(t, newMigrator(t, Config{DB: pool}), allStepIDs[6:]...)
	check(4, true)
	check(5, true)
	check(6, false)
}

func TestNewRejectsInvalidConfigs(t *testing.T) {
	t.Parallel()
	pool, _ := newEmptySchema(t)
	steps := loadSteps(t, Postgres, nil)
	for name, c := range map[string]struct {
		config Config
		want   string
	}{
		"everything": {Config{Lease: time.Millisecond, WaitMax: -1}, "DB is required\nat least one step is required\na Lease of 1ms is shorter than the minimum of 100ms\nWaitMax is -1ns"},
		"a hole":     {Config{DB: pool, Steps: append(append([]Step{}, steps[:3]...), steps[4:]...)}, "step 004.1 does not follow"},
		"no start":   {Config{DB: pool, Steps: steps[1:]}, "step 001.2 does not follow"},
	} {
		if _, err := New(c.config); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: err = %v, want %q", name, err, c.want)
		}
	}
}
