package reliability_test

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/poll"
)

// exitPrecondition is the exit code of a change that the server's state does not allow.
const exitPrecondition = 9

// aliasBindingAndWebhook returns the commands that store what servers before 0.1.0 cannot read.
func (y *yard) aliasBindingAndWebhook() [][]string {
	return [][]string{
		{"consumers", "rename", "orders", "sales"},
		{"groups", "bind", "acme-devs", "--scope", "admin:tenant"},
		{"webhook", "set", y.servers[0].url + "/hook", "--secret-file", "webhook.secret"},
	}
}

func TestUpgradeKeepsAliasesBindingsAndWebhooks(t *testing.T) {
	t.Parallel()
	fromEach(t, sinceAliases, func(t *testing.T, old *version) { //nolint:thelper // a subtest
		database := newEmptyDatabase(t)
		database.migrate(old.program)
		for name, store := range map[string]string{"embedded": "", "postgres": database.url} {
			t.Run(name, func(t *testing.T) {
				y := newYard(t, newSite(t, store, 1), old)
				as := func(keyFile string) terminal { return y.at(y.hosts[0].program, y.servers[0], keyFile) }
				once := func(consumer, text string) (string, error) {
					out, _, err := as("acme.key").try("", "once", "--consumer", consumer, "--event-id", "e", "--", "echo", text)
					return string(out), err
				}
				y.hosts[0].set("tenant_webhook_allow_hosts", "127.0.0.1")
				y.replace(0, old.program)
				as(y.opsKey).change("tenants", "create", "acme")
				as(y.opsKey).change("keys", "create", "--tenant", "acme", "--scope", "claim", "--out", "acme.key")
				poll.EventuallyNoError(t, "the released server accepts the key", func() error { _, err := once("orders", "first"); return err })
				for _, args := range y.aliasBindingAndWebhook() {
					as(y.opsKey).change(append(args, "--tenant", "acme")...)
				}
				before := string(as(y.opsKey).run("export"))
				for _, stored := range []string{"sales", "acme-devs", "/hook"} {
					if !strings.Contains(before, stored) {
						t.Fatalf("the release's export lacks %q:\n%s", stored, before)
					}
				}

				if store != "" {
					database.migrate(program)
				}
				y.replace(0, program)
				mustEqual(t, string(as(y.opsKey).run("export")), before)
				if got, err := once("sales", "second"); got != "first\n" {
					t.Errorf("under the alias, once printed %q with error %v, want the stored result", got, err)
				}
			})
		}
	})
}

// TestUpgradeRefusesWhatAReleaseWouldMisread upgrades one server at a time, and then rolls one back.
func TestUpgradeRefusesWhatAReleaseWouldMisread(t *testing.T) {
	t.Parallel()
	old := mustBuild(t, schema7Commit)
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

	changes := y.aliasBindingAndWebhook()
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
