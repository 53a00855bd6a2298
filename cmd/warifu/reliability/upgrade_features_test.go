package reliability_test

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/poll"
)

// exitPrecondition is the exit code of a change that the server's state does not allow.
const exitPrecondition = 9

// aliasBindingAndWebhook returns the commands that store what servers before 0.1.0 cannot read: an
// alias (a second name of a consumer), a binding of a user group to a scope, and a webhook.
func (inst *upgradeFixture) aliasBindingAndWebhook() [][]string {
	return [][]string{
		{"consumers", "rename", "orders", "sales"},
		{"groups", "bind", "acme-devs", "--scope", "admin:tenant"},
		{"webhook", "set", inst.servers[0].url + "/hook", "--secret-file", "webhook.secret"},
	}
}

func TestUpgradeKeepsAliasesBindingsAndWebhooks(t *testing.T) {
	t.Parallel()
	forEachVersion(t, sinceAliases, func(t *testing.T, old *version) { //nolint:thelper // a subtest
		database := newEmptyDatabase(t)
		database.migrate(old.program)
		for name, store := range map[string]string{"embedded": "", "postgres": database.url} {
			t.Run(name, func(t *testing.T) {
				inst := newUpgradeFixture(t, newInstallation(t, store, 1), old)
				cliWithKey := func(keyFile string) terminal { return inst.cli(inst.hosts[0].program, inst.servers[0], keyFile) }
				// `warifu once` runs a command once per event, and replays its output afterwards.
				once := func(consumer, text string) (string, error) {
					out, _, err := cliWithKey("acme.key").try("", "once", "--consumer", consumer, "--event-id", "e", "--", "echo", text)
					return string(out), err
				}
				inst.hosts[0].set("tenant_webhook_allow_hosts", "127.0.0.1")
				inst.replace(0, old.program)
				cliWithKey(inst.adminKeyFile).change("tenants", "create", "acme")
				cliWithKey(inst.adminKeyFile).change("keys", "create", "--tenant", "acme", "--scope", "claim", "--out", "acme.key")
				poll.EventuallyNoError(t, "the released server accepts the key", func() error { _, err := once("orders", "first"); return err })
				for _, args := range inst.aliasBindingAndWebhook() {
					cliWithKey(inst.adminKeyFile).change(append(args, "--tenant", "acme")...)
				}
				before := string(cliWithKey(inst.adminKeyFile).run("export"))
				for _, stored := range []string{"sales", "acme-devs", "/hook"} {
					if !strings.Contains(before, stored) {
						t.Fatalf("the release's export lacks %q:\n%s", stored, before)
					}
				}

				if store != "" {
					database.migrate(currentProgram)
				}
				inst.replace(0, currentProgram)
				mustEqual(t, string(cliWithKey(inst.adminKeyFile).run("export")), before)
				if got, err := once("sales", "second"); got != "first\n" {
					t.Errorf("under the alias, once printed %q with error %v, want the stored result", got, err)
				}
			})
		}
	})
}

// While any server is too old for aliases, group bindings and webhooks, creating them must fail.
// After a rollback, the old server must reject an alias and leave the stored settings intact.
func TestUpgradeRefusesWhatAReleaseWouldMisread(t *testing.T) {
	t.Parallel()
	old := mustBuild(t, schema7Commit)
	database := newEmptyDatabase(t)
	database.migrate(currentProgram)
	inst := newUpgradeFixture(t, newInstallation(t, database.url, upgradeServers), old)
	operator := func() terminal { return inst.cli(currentProgram, inst.servers[0], inst.adminKeyFile) }
	// `warifu once` runs a command once per event, and replays its output afterwards.
	once := func(server int, consumer, text string) (string, error) {
		out, _, err := inst.cli(old.program, inst.servers[server], "acme.key").try("", "once", "--consumer", consumer, "--event-id", "e", "--", "echo", text)
		return string(out), err
	}
	inst.hosts[0].set("tenant_webhook_allow_hosts", "127.0.0.1")
	inst.replace(0, currentProgram)
	operator().change("tenants", "create", "acme")
	operator().change("keys", "create", "--tenant", "acme", "--scope", "claim", "--out", "acme.key")
	poll.EventuallyNoError(t, "the released server accepts the key", func() error { _, err := once(1, "orders", "first"); return err })

	changes := inst.aliasBindingAndWebhook()
	for _, args := range changes {
		_, stderr, err := operator().try("", append(args, "--tenant", "acme", "--reason", "a test")...)
		if failed, ok := err.(*exec.ExitError); !ok || failed.ExitCode() != exitPrecondition { //nolint:errorlint // Run does not wrap it
			t.Errorf("%q while a released server runs: %v, want exit code %d\n%s", args, err, exitPrecondition, stderr)
		}
	}
	inst.replace(1, currentProgram)
	for _, args := range changes {
		operator().change(append(args, "--tenant", "acme")...)
	}
	if got, err := once(1, "sales", "second"); got != "first\n" {
		t.Errorf("under the new name, once printed %q, %v; want the stored result", got, err)
	}

	// Roll server 1 back.
	before := operator().run("export")
	inst.replace(1, old.program)
	if got, err := once(1, "orders", "third"); got != "first\n" {
		t.Errorf("under the original name after the rollback, once printed %q, %v; want the stored result", got, err)
	}
	if got, err := once(1, "sales", "fourth"); err == nil {
		t.Errorf("the released server accepted the alias, and printed %q", got)
	}
	released := inst.cli(old.program, inst.servers[1], inst.adminKeyFile)
	if _, _, err := released.try("", "consumers", "put", "sales", "--tenant", "acme", "--reason", "a test", "--yes"); err == nil {
		t.Error("the released server replaced the alias with a consumer")
	}
	// These make the released server rewrite the tenant.
	released.change("tenants", "suspend", "acme")
	released.change("tenants", "resume", "acme")
	if after := operator().run("export"); string(after) != string(before) {
		t.Errorf("the released server changed\n%s\nto\n%s", before, after)
	}
}
