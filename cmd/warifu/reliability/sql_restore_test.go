package reliability_test

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/poll"
)

func TestLossyRestoreInPlaceSetsTheMark(t *testing.T) {
	t.Parallel()
	for name, stopped := range map[string]bool{"running": false, "stopped": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := newEmptyDatabase(t)
			db.migrate(program)
			s := newSite(t, db.url, 1)
			h := s.hosts[0]
			h.set("on_history_loss", "mark")
			server := s.open()[0]
			s.change("tenants", "create", "acme")
			key := keyOf(s.key("create", "--tenant", "acme", "--scope", "claim").Secret)
			l := &ackLedger{t: t, clients: []*team{server.team(key)}}
			awaitGrants(l.clients)
			wantDoctorFails := func() { newTerminal(t, program).mustFail("runbook", "doctor", "--store", db.url) }

			dump, err := db.database.Run(t.Context(), nil, "pg_dump", "--format=custom", db.url)
			noError(t, err)
			for range 10 {
				l.process(t.Context())
			}
			if stopped {
				server.Kill()
			}
			poll.Eventually(t, "pg_restore wins its locks", func() bool {
				_, err := db.database.Run(t.Context(), dump, "pg_restore", "--clean", "--single-transaction", "--dbname", db.url)
				if err != nil {
					t.Log(err)
				}
				return err == nil
			})
			if stopped {
				wantDoctorFails()
				l.clients[0] = h.start().team(key)
			}
			l.wantRestored()
			wantDoctorFails()
		})
	}
}

func TestEventsWaitAfterACompleteDumpUntilTheMarkIsWithdrawn(t *testing.T) {
	t.Parallel()
	db := newEmptyDatabase(t)
	db.migrate(program)
	s := newSite(t, db.url, 1)
	s.hosts[0].set("on_history_loss", "mark")
	server := s.open()[0]
	s.change("tenants", "create", "acme")
	key := keyOf(s.key("create", "--tenant", "acme", "--scope", "claim").Secret)
	client := server.team(key)
	awaitGrants([]*team{client})
	queued := newAttempt("queued").claim()
	queued.EventTime = timestamppb.Now()
	dump, err := db.database.Run(t.Context(), nil, "pg_dump", "--format=custom", db.url)
	noError(t, err)
	poll.Eventually(t, "pg_restore wins its locks", func() bool {
		_, err := db.database.Run(t.Context(), dump, "pg_restore", "--clean", "--single-transaction", "--dbname", db.url)
		return err == nil
	})

	poll.Eventually(t, "the event waits", func() bool {
		res, err := client.Claim(t.Context(), queued)
		if err == nil {
			t.Fatalf("got %v", res)
		}
		return reasonOf(err) == warifuv1.Reason_REASON_RESTORED
	})
	s.change("restore", "withdraw")
	poll.Eventually(t, "the event is granted", func() bool {
		res, _ := client.Claim(t.Context(), queued)
		return res.GetDecision() == warifuv1.Decision_DECISION_GRANTED
	})
}
