package reliability_test

import (
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// aliasBindingAndWebhook returns the commands that store an alias (a second name of a consumer),
// a binding of a user group to a scope, and a webhook.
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
