package reliability_test

import (
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/poll"
)

// The server that reports the loss is the only one that sets marks, so the other must read its mark.
func TestUpgradeSharesProvisionalMarksWithARelease(t *testing.T) {
	t.Parallel()
	old := mustBuild(t, latestRelease)
	for name, programs := range map[string][2]string{"set by the release": {old.program, program}, "set by this version": {program, old.program}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := newEmptyDatabase(t)
			db.migrate(program)
			s := newSite(t, db.url, 2)
			s.hosts[1].set("on_history_loss", "mark")
			s.hosts[1].program, s.hosts[0].program = programs[0], programs[1]
			servers := s.open()
			s.change("tenants", "create", "acme")
			key := keyOf(s.key("create", "--tenant", "acme", "--scope", "claim").Secret)
			setter, reader := servers[1].team(key), servers[0].team(key)
			awaitGrants([]*team{setter, reader})

			dump, err := db.database.Run(t.Context(), nil, "pg_dump", "--format=custom", db.url)
			noError(t, err)
			l := &ackLedger{t: t, clients: []*team{setter}}
			l.process(t.Context())
			poll.EventuallyNoError(t, "pg_restore wins its locks", func() error {
				_, err := db.database.Run(t.Context(), dump, "pg_restore", "--clean", "--single-transaction", "--dbname", db.url)
				return err
			})
			l.wantRestored()
			if programs[1] == old.program { // it learns of the mark only by polling
				poll.Eventually(t, "the release loads the mark", func() bool { return strings.Contains(servers[0].metrics(), "\nwarifu_restore_open 1\n") })
			}
			l.clients = []*team{reader}
			l.wantRestored()

			s.change("restore", "withdraw") // at the reader
			awaitGrants([]*team{setter, reader})
		})
	}
}
