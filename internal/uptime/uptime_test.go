package uptime

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

func second(n int) claim.Time { return claim.Time(0).Add(time.Duration(n) * time.Second) }

func between(from, to int) period { return period{second(from), second(to)} }

func TestGraceCountsUptimeSinceTheOutageThatTouchedTheLease(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		periods           []period
		granted, leaseEnd int
		want              time.Duration
	}{
		"no outage":                {[]period{between(100, 110)}, 101, 105, 0},
		"ended in an outage":       {[]period{between(1, 100), between(200, 210)}, 90, 120, 20 * time.Second},
		"ended just after it":      {[]period{between(1, 100), between(115, 125)}, 90, 120, 20 * time.Second},
		"ended before it":          {[]period{between(1, 100), between(200, 210)}, 60, 90, 0},
		"granted after it":         {[]period{between(1, 100), between(200, 210)}, 201, 205, 0},
		"outage goes on":           {[]period{between(1, 100)}, 90, 120, Grace},
		"no history":               {nil, 90, 120, Grace},
		"later outages interrupt":  {[]period{between(1, 100), between(200, 210), between(300, 305)}, 90, 120, 15 * time.Second},
		"a mere start counts":      {[]period{between(1, 100), between(200, 200), between(300, 300)}, 90, 120, Grace - creditMin},
		"used up":                  {[]period{between(1, 100), between(200, 220), between(300, 310), between(400, 401)}, 90, 120, 0},
		"another server was up":    {[]period{between(1, 100), between(95, 205), between(200, 210)}, 90, 120, 0},
		"clock stepped back since": {[]period{between(1, 100), between(2000, 3000)}, 90, 120, Grace},
	} {
		if got := union(c.periods, second(1000)).graceLeft(second(c.granted), second(c.leaseEnd)); got != c.want {
			t.Errorf("%s: grace = %v, want %v", name, got, c.want)
		}
	}
}

func TestHistoryStaysShortInACrashLoop(t *testing.T) {
	t.Parallel()
	var h history
	for n := range 1000 {
		h = union(append(h, between(10*n, 10*n)), second(10*n))
	}
	if want := int(Grace/creditMin) + 1; len(h) != want {
		t.Errorf("%d periods, want %d", len(h), want)
	}
}

// The heartbeats succeed throughout, as on a full disk that still has space for them.
func TestFailedReportsCountAsAnOutageUnlessOneRecordIsTheCause(t *testing.T) {
	t.Parallel()
	for cause, want := range map[error]bool{
		storage.ErrUnavailable: true, storage.ErrNotDurable: true, storage.ErrFull: true,
		storage.ErrBusy: false, storage.ErrDamaged: false,
	} {
		clock := storagetest.NewClock(storagetest.Start)
		tracker := New(storagetest.NewRegistryModel(clock.Now), slog.New(slog.DiscardHandler))
		store := tracker.Wrap(storagetest.NewFaulty(storagetest.NewModel(clock.Now, time.Hour), func(_ context.Context, c storagetest.Call) storagetest.Fault {
			if c.Method == storagetest.Transition {
				return storagetest.Fault{Before: cause}
			}
			return storagetest.Fault{}
		}))
		req := claim.Request{
			Key: claim.Key{Tenant: 1, Consumer: "c", EventID: "e"}, Attempt: claim.AttemptID{1}, InsertBefore: claim.Never, Lease: 10 * time.Second,
			Policy: claim.Policy{Window: time.Hour, Retention: time.Hour, HoldMax: time.Hour},
		}
		var found []storage.Found
		for range 2 * Grace / heartbeatInterval {
			err := tracker.Heartbeat(t.Context())
			if err == nil {
				found, err = store.InsertOrGet(t.Context(), []claim.Request{req})
			}
			if err != nil {
				t.Fatal(err)
			}
			_, _ = store.Transition(t.Context(), []claim.Transition{{Kind: claim.Release, Key: req.Key}})
			clock.Advance(heartbeatInterval)
		}
		if down := tracker.UpFor() < Grace; down != want {
			t.Errorf("%v: up for %v, want an outage: %v", cause, tracker.UpFor(), want)
		}
		if got := found[0].Record.InGrace(found[0].Now); got != want {
			t.Errorf("%v: in grace = %v, want %v", cause, got, want)
		}
	}
}

func TestEarlierLeasesGetGraceFromTheFirstRedeliveryAfterAHandover(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(storagetest.Start)
	notes, model := storagetest.NewRegistryModel(clock.Now), storagetest.NewModel(clock.Now, time.Hour)
	var tracker *Tracker
	serve := func(d time.Duration) {
		for range d / heartbeatInterval {
			clock.Advance(heartbeatInterval)
			if err := tracker.Heartbeat(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
	start := func() {
		tracker = New(notes, slog.New(slog.DiscardHandler))
		serve(2 * Grace)
	}
	wantGrace := func(when, event string, want bool) {
		t.Helper()
		found, err := tracker.Wrap(model).InsertOrGet(t.Context(), []claim.Request{{
			Key: claim.Key{Tenant: 1, Consumer: "c", EventID: event}, Attempt: claim.AttemptID{1}, InsertBefore: claim.Never, Lease: time.Second,
			Policy: claim.Policy{Window: 4 * time.Hour, Retention: 4 * time.Hour, HoldMax: time.Hour},
		}})
		if err != nil || found[0].Record.InGrace(found[0].Now) != want {
			t.Fatalf("%s: the %s event is %+v, %v; want in grace: %v", when, event, found, err, want)
		}
	}
	start()
	wantGrace("at its grant", "earlier", false)
	clock.Advance(time.Millisecond)
	if err := notes.PutNote(t.Context(), registry.HandoverNote, nil, registry.HandoverTTL); err != nil {
		t.Fatal(err)
	}
	start()
	wantGrace("at its grant", "later", false)
	serve(2 * Grace)
	wantGrace("expired", "later", false)
	serve(2 * Grace)
	wantGrace("at the first redelivery", "earlier", true)
	serve(Grace - heartbeatInterval)
	wantGrace("just before the end", "earlier", true)
	serve(heartbeatInterval)
	wantGrace("at the end", "earlier", false)
	start()
	wantGrace("at another server", "earlier", true)
	serve(registry.HandoverTTL)
	start()
	wantGrace("after the handover", "earlier", false)
}

func TestOnlyTheFailedSwapOfASaveCountsAsAnOutage(t *testing.T) {
	t.Parallel()
	for kind, want := range map[claim.SwapKind]bool{claim.SaveProgress: true, claim.TakeOver: false} {
		clock := storagetest.NewClock(storagetest.Start)
		tracker := New(storagetest.NewRegistryModel(clock.Now), slog.New(slog.DiscardHandler))
		store := tracker.Wrap(storagetest.NewFaulty(storagetest.NewModel(clock.Now, time.Hour), func(context.Context, storagetest.Call) storagetest.Fault {
			return storagetest.Fault{Before: storage.ErrUnavailable}
		}))
		for range 2 * Grace / heartbeatInterval {
			if err := tracker.Heartbeat(t.Context()); err != nil {
				t.Fatal(err)
			}
			_, _ = store.Replace(t.Context(), []claim.Swap{{Kind: kind}})
			clock.Advance(heartbeatInterval)
		}
		if down := tracker.UpFor() < Grace; down != want {
			t.Errorf("swap kind %d: up for %v, want an outage: %v", kind, tracker.UpFor(), want)
		}
	}
}
