package inbox_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// sideRow has the consumer loop's crashes and retry schedule of an event.
type sideRow interface {
	Begin(ctx context.Context, gates ...*consumer.Gate) error
	Save(ctx context.Context, attempt int64, f *consumer.Failure) error
	Withdraw(ctx context.Context) error
	Delete(ctx context.Context) error
}

// wantBegin starts an attempt, and checks what it finds.
func wantBegin(t *testing.T, row sideRow, gate consumer.Gate, deferred bool, crashes, attempt uint32) consumer.Gate {
	t.Helper()
	if err := row.Begin(t.Context(), &gate); err != nil || gate.Deferred != deferred || gate.Found.Crashes != crashes || gate.Found.Attempt != attempt {
		t.Fatalf("gate %+v, %v; want deferred %t, %d crashes and attempt %d", gate, err, deferred, crashes, attempt)
	}
	return gate
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestSideRowKeepsCrashesAndTheSchedule(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		row, ctx := s.sideRow(s.newInbox(t, nil), "e"), t.Context()
		wantBegin(t, row, consumer.Gate{}, false, 0, 1)
		wantBegin(t, row, consumer.Gate{}, true, 1, 1)
		wantBegin(t, row, consumer.Gate{CrashesMax: 1}, false, 1, 2)
		noError(t, row.Withdraw(ctx))
		noError(t, row.Save(ctx, 1, &consumer.Failure{GiveUp: true})) // it is too late
		wantBegin(t, row, consumer.Gate{CrashesMax: 1}, false, 1, 3)

		noError(t, row.Save(ctx, 3, &consumer.Failure{Due: time.Now().Add(time.Hour), Note: "a note"}))
		if found := wantBegin(t, row, consumer.Gate{CrashesMax: 9}, true, 0, 3).Found; found.DueIn < 30*time.Minute || found.Note != "a note" {
			t.Errorf("found %+v, want the saved schedule", found)
		}
		wantBegin(t, row, consumer.Gate{Restart: true}, false, 0, 4)
		noError(t, row.Save(ctx, 4, &consumer.Failure{GiveUp: true}))
		if found := wantBegin(t, row, consumer.Gate{}, true, 0, 4).Found; !found.GivenUp {
			t.Errorf("found %+v, want it given up", found)
		}

		// Late calls do not bring a deleted row back.
		noError(t, row.Delete(ctx))
		noError(t, row.Save(ctx, 4, &consumer.Failure{}))
		noError(t, row.Withdraw(ctx))
		s.wantStockAndRecords(t, "item", 100, 0)
	})
}

func TestConcurrentAttemptsPassTheGateOneAtATime(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		row := s.sideRow(s.newInbox(t, nil), "e")
		var wg sync.WaitGroup
		for range 12 {
			wg.Go(func() {
				if err := row.Begin(t.Context(), &consumer.Gate{CrashesMax: 4}); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		wantBegin(t, row, consumer.Gate{}, true, 5, 5)
	})
}

// That release adds to the count in metadata, and writes no text.
func TestSideRowSharesItsCountWithRelease020(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		row := s.sideRow(s.newInbox(t, nil), "e")
		wantBegin(t, row, consumer.Gate{}, false, 0, 1)
		s.execScript(t, "UPDATE warifu_inbox SET metadata = CAST(CAST(metadata AS BIGINT) + 1 AS TEXT)")
		wantBegin(t, row, consumer.Gate{}, true, 2, 1)
		s.execScript(t, "UPDATE warifu_inbox SET metadata = '3', content_type = ''")
		wantBegin(t, row, consumer.Gate{CrashesMax: 3}, false, 3, 1)
	})
}

func TestSideRowIsSeparateFromTheRecordAndIsSwept(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		in := s.newInbox(t, nil)
		other, _ := in.ForTenant("other")
		for _, row := range []sideRow{s.sideRow(in, "e"), s.sideRow(other, "e"), s.sideRow(in, "\x00\xff")} { // an ID may be any bytes
			wantBegin(t, row, consumer.Gate{}, false, 0, 1)
		}
		if r, err := s.deliver(t.Context(), in, "e", "item", -1); !r.Applied {
			t.Fatalf("the side row hid the event: %+v, %v", r, err)
		}
		past := "'2000-01-01'"
		if s.Backend == "sqlite" {
			past = "0"
		}
		s.execScript(t, "UPDATE warifu_inbox SET expires_at = "+past)
		if n, err := in.Sweep(t.Context(), s.pool, 10); n != 4 {
			t.Errorf("swept %d rows, %v; want the record and three side rows", n, err)
		}
	})
}
