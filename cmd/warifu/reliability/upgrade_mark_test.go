package reliability_test

import (
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// After a database restore, a server sets a provisional restore mark, which refuses earlier events as
// RESTORED until an operator withdraws it. Only one server here is configured to set marks, so the
// other version must read and obey its mark.
func TestUpgradeSharesProvisionalMarksWithARelease(t *testing.T) {
	t.Parallel()
	forEachVersion(t, onlyLatestRelease, checkSharedMarks)
}

func TestUpgradeKeepsAProvisionalMark(t *testing.T) {
	t.Parallel()
	forEachVersion(t, sinceAliases, func(t *testing.T, old *version) { //nolint:thelper // a subtest
		db := newEmptyDatabase(t)
		db.migrate(old.program)
		s := newInstallation(t, db.url, 1)
		s.hosts[0].set("on_history_loss", "mark")
		inst := newUpgradeFixture(t, s, old)
		operator := inst.cli(old.program, inst.servers[0], inst.adminKeyFile)
		operator.change("tenants", "create", "acme")
		key := newKeyRef(operator.issueKey("create", "--tenant", "acme", "--scope", "claim").Secret)
		acks := loseACompletion(db, inst.servers[0].clientWithKey(key))

		db.migrate(currentProgram)
		inst.hosts[0].set("on_history_loss", "alert") // so only the stored mark can refuse the event
		inst.replace(0, currentProgram)
		acks.clients = []*tenantClient{inst.servers[0].clientWithKey(key)}
		acks.wantRestored()
		inst.cli(currentProgram, inst.servers[0], inst.adminKeyFile).change("restore", "withdraw")
		awaitGrants(acks.clients)
	})
}

// loseACompletion restores a dump that lacks one completed event, and waits until its redelivery is refused.
func loseACompletion(db *cluster, client *tenantClient) *ackLedger {
	t := db.t
	t.Helper()
	acks := &ackLedger{t: t, clients: []*tenantClient{client}}
	awaitGrants(acks.clients)
	dump, err := db.database.Run(t.Context(), nil, "pg_dump", "--format=custom", db.url)
	noError(t, err)
	acks.process(t.Context())
	poll.EventuallyNoError(t, "pg_restore wins its locks", func() error {
		_, err := db.database.Run(t.Context(), dump, "pg_restore", "--clean", "--single-transaction", "--dbname", db.url)
		return err
	})
	acks.wantRestored()
	return acks
}

func checkSharedMarks(t *testing.T, old *version) { //nolint:thelper // a subtest
	for name, programs := range map[string][2]string{"set by the release": {old.program, currentProgram}, "set by this version": {currentProgram, old.program}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := newEmptyDatabase(t)
			db.migrate(currentProgram)
			inst := newInstallation(t, db.url, 2)
			inst.hosts[0].set("on_history_loss", "alert")
			inst.hosts[1].set("on_history_loss", "mark")
			inst.hosts[1].program, inst.hosts[0].program = programs[0], programs[1]
			servers := inst.bootstrapAndStart()
			inst.change("tenants", "create", "acme")
			key := newKeyRef(inst.issueKey("create", "--tenant", "acme", "--scope", "claim").Secret)
			setter, reader := servers[1].clientWithKey(key), servers[0].clientWithKey(key)
			awaitGrants([]*tenantClient{setter, reader})

			acks := loseACompletion(db, setter)
			if programs[1] == old.program { // it learns of the mark only by polling
				poll.Eventually(t, "the release loads the mark", func() bool { return strings.Contains(servers[0].metrics(), "\nwarifu_restore_open 1\n") })
			}
			acks.clients = []*tenantClient{reader}
			acks.wantRestored()

			inst.change("restore", "withdraw") // at the reader
			awaitGrants([]*tenantClient{setter, reader})
		})
	}
}
