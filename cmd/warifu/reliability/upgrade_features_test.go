package reliability_test

import (
	"os/exec"
	"testing"

	"github.com/warifu/warifu/internal/poll"
)

// exitPrecondition is the exit code of a change that the server's state does not allow.
const exitPrecondition = 9

// TestUpgradeRefusesWhatAReleaseWouldMisread upgrades one server at a time, and then rolls one back.
func TestUpgradeRefusesWhatAReleaseWouldMisread(t *testing.T) {
	t.Parallel()
	old := mustBuild(t, latestRelease)
	database := newEmptyDatabase(t)
	database.migrate(program)
	y := newYard(t, newSite(t, database.url, upgradeServers), old)
	operator := func() terminal { return y.at(program, y.servers[0], y.opsKey) }
	once := func(server int, consumer, text string) (string, error) {
		out, _, err := y.at(old.program, y.servers[server], "acme.key").try("", "once", "--consumer", consumer, "--event-id", "e", "--", "echo", text)
		return string(out), err
	}
	y.hosts[0].set("tenant_webhook_allow_hosts", "127.0.0.1")
	y.replace(0, program)
	operator().change("tenants", "create", "acme")
	operator().change("keys", "create", "--tenant", "acme", "--scope", "claim", "--out", "acme.key")
	poll.EventuallyNoError(t, "the released server accepts the key", func() error { _, err := once(1, "orders", "first"); return err })

	changes := [][]string{
		{"consumers", "rename", "orders", "sales"},
		{"groups", "bind", "acme-devs", "--scope", "admin:tenant"},
		{"webhook", "set", y.servers[0].url + "/hook", "--secret-file", "webhook.secret"},
	}
	for _, args := range changes {
		_, stderr, err := operator().try("", append(args, "--tenant", "acme", "--reason", "a test")...)
		if failed, ok := err.(*exec.ExitError); !ok || failed.ExitCode() != exitPrecondition { //nolint:errorlint // Run does not wrap it
			t.Errorf("%q beside a released server: %v\n%s", args, err, stderr)
		}
	}
	y.replace(1, program)
	for _, args := range changes {
		operator().change(append(args, "--tenant", "acme")...)
	}
	if got, err := once(1, "sales", "second"); got != "first\n" {
		t.Errorf("under the new name: %q, %v", got, err)
	}

	before := operator().run("export")
	y.replace(1, old.program)
	if got, err := once(1, "orders", "third"); got != "first\n" {
		t.Errorf("under the stored name after the rollback: %q, %v", got, err)
	}
	if got, err := once(1, "sales", "fourth"); err == nil {
		t.Errorf("the released server accepted the alias, and printed %q", got)
	}
	released := y.at(old.program, y.servers[1], y.opsKey)
	if _, _, err := released.try("", "consumers", "put", "sales", "--tenant", "acme", "--reason", "a test", "--yes"); err == nil {
		t.Error("the released server replaced the alias with a consumer")
	}
	released.change("tenants", "suspend", "acme")
	released.change("tenants", "resume", "acme")
	if after := operator().run("export"); string(after) != string(before) {
		t.Errorf("the released server changed\n%s\nto\n%s", before, after)
	}
}
