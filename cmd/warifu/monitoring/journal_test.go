package monitoring

import (
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/testbinary"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/server/presence"
	"github.com/warifu/warifu/storage/sqlstore/pgtest"
)

// A FAIL_OPEN consumer is granted claims during a store outage, and a server logs those in its journal.
// Commands must warn if any running server has no journal. They reach a server that has one, so they
// can learn of the other only from its heartbeat.
func TestCommandsWarnOfFailOpenWithoutAJournal(t *testing.T) {
	testbinary.Track(t)
	t.Parallel()
	s := newInstallationWithDatabase(t, pgtest.Config{Durable: true}) // or doctor would fail
	withoutJournal := s.serve("--journal", "off")
	s.serve()
	warnings := func(stdout, stderr string) int { return strings.Count(stdout+stderr, presence.NoJournalWarning) }
	const declared = "tenants: [{name: team, consumers: [{name: mail, on_unavailable: POLICY}]}]"
	wantWarnings := func(policy string, want int) {
		t.Helper()
		file := s.write("team.yaml", strings.Replace(declared, "POLICY", policy, 1))
		put := []string{"consumers", "put", "mail", "--tenant", "team", "--on-unavailable", policy}
		for _, args := range [][]string{{"apply", "-f", file}, put, append(put, "--dry-run")} {
			if got := warnings(s.cliWithReason(args...)); min(got, 1) != want {
				t.Errorf("%s: %v printed %d warnings, want %d", policy, args, got, want)
			}
		}
		poll.Eventually(t, "doctor has the expected result with a worker's key", func() bool { return warnings(s.cliAs(s.key, "doctor")) == want })
		if got := warnings(s.cli("doctor", "--store", s.store)); got != want {
			t.Errorf("%s: doctor --store printed %d warnings, want %d", policy, got, want)
		}
	}

	file := s.write("new.yaml", strings.Replace(declared, "POLICY", "FAIL_OPEN", 1))
	if got := warnings(s.cliWithReason("apply", "-f", file, "--dry-run")); got != 1 {
		t.Errorf("the preview of a new tenant printed %d warnings, want 1", got)
	}
	wantWarnings("FAIL_CLOSED", 0)
	wantWarnings("FAIL_OPEN", 1)
	if got := warnings(s.cliWithReason("apply", "-f", file)); got != 1 {
		t.Errorf("an unchanged file printed %d warnings, want 1", got)
	}
	withoutJournal.Stop()
	wantWarnings("FAIL_OPEN", 0)
}
