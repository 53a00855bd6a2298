package migrate

import (
	"testing"
	"time"
)

// An open transaction keeps ALTER TABLE from getting its lock. The migrator must wait only briefly
// on each try. If it waited for its session's one-minute lock timeout, the writes would queue
// behind it and fail after their five seconds.
func TestWritesContinueWhileAColumnWaits(t *testing.T) {
	t.Parallel()
	_, url, _ := databaseBeforeIndexStep(t)
	steps := loadSteps(t, Postgres, map[string]string{"006_column.sql": "ALTER TABLE things ADD COLUMN IF NOT EXISTS extra BYTEA;\n"})
	m := newMigrator(t, Config{DB: connect(t, url+"&lock_timeout=1min"), Steps: steps})
	writer, tx := connect(t, url+"&lock_timeout=5s"), beginOpenWrite(t, url)
	up := make(chan error, 1)
	go func() {
		_, err := m.Up(t.Context())
		up <- err
	}()
	const waiting = "SELECT count(*) FROM pg_locks WHERE relation = 'things'::REGCLASS AND NOT granted " +
		"AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
	for deadline := time.Now().Add(time.Minute); queryText(t, writer, waiting) == "0\n"; {
		if time.Now().After(deadline) {
			t.Fatal("the migration never waited for the lock")
		}
	}
	for id := 10; id < 20; id++ {
		mustExec(t, writer, "INSERT INTO things (id, name) VALUES ($1::INT8, $1::INT8::TEXT)", id)
	}
	if err := tx.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := <-up; err != nil {
		t.Fatal(err)
	}
	if got := queryText(t, writer, "SELECT count(*) FROM things WHERE extra IS NULL AND id >= 10"); got != "10\n" {
		t.Errorf("rows written during the migration = %s, want 10", got)
	}
}
