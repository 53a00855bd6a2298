package reliability_test

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/warifu/warifu/storage/claim"
)

// TestUpgradeServerJournal reads and reconciles the journal of a released server
// that was killed during a database outage.
func TestUpgradeServerJournal(t *testing.T) {
	t.Parallel()
	fromEach(t, sinceFirstRelease, upgradeServerJournal)
}

func upgradeServerJournal(t *testing.T, old *version) { //nolint:thelper // a subtest
	c := newEmptyDatabase(t)
	c.migrate(old.program)
	h := journaledHost(t, c.url)
	h.program = old.program
	server := h.start()
	if err := c.database.Kill(); err != nil {
		t.Fatal(err)
	}
	const runs = 3
	client, answered := server.team(keyOf(h.key)), &unprotected{runs: map[string]string{}}
	for range runs {
		client.open(t, answered)
	}
	server.mustKill()

	journal := func(program, command string) []byte {
		return terminal{t: t, program: program, home: h.dir}.run("journal", command, "--config", h.config(), "--store-timeout", patience.String(), "-o", "json")
	}
	// The current code opens the journal first, so it is the one to recover from the kill.
	answered.mustBeIn(t, h.journal())
	if got, want := journal(program, "list"), journal(old.program, "list"); !bytes.Equal(got, want) {
		t.Errorf("the journal lists\n%s\nand the release lists\n%s", got, want)
	}
	if err := c.database.Start(); err != nil {
		t.Fatal(err)
	}
	c.migrate(program)
	var settled struct{ Runs map[string]int }
	out := journal(program, "settle")
	if err := json.Unmarshal(out, &settled); err != nil || settled.Runs[claim.RunUnknown.String()] != runs {
		t.Errorf("journal settle printed %s, %v; want %d runs with an unknown outcome", out, err, runs)
	}
}
