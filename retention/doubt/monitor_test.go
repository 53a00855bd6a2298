package doubt_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// A claim in doubt is not granted again until an operator resolves it. The lease monitor polls once
// a second. It puts an expired lease in doubt under the HOLD policy, or after a grace period at the
// attempt cap. It logs only a hash of the event ID ("hash17" here). Counters.Put is the number of
// claims that it put in doubt.
func TestExpiredLeaseIsPutInDoubtUnderHoldOrAtTheCap(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		policy []func(*claim.Policy)
		after  time.Duration // from the claim to the first poll
		polls  int
		want   claim.State
	}{
		{"hold, a moment before its lease ends", []func(*claim.Policy){holdPolicy}, lease - time.Microsecond, 1, claim.InProgress},
		{"hold, at the end of its lease", []func(*claim.Policy){holdPolicy}, lease, 1, claim.InDoubt},
		{"hold, within a period", []func(*claim.Policy){holdPolicy}, lease - time.Microsecond, 2, claim.InDoubt},
		{"at the cap, within its grace", []func(*claim.Policy){oneAttemptMax}, lease + doubt.CapGrace - time.Microsecond, 1, claim.InProgress},
		{"at the cap, after its grace", []func(*claim.Policy){oneAttemptMax}, lease + doubt.CapGrace, 1, claim.InDoubt},
		// 155 polls cover the lease (30 s), the grace (60 s) and the wait for a rescan (up to 60 s).
		{"at the cap, polled throughout", []func(*claim.Policy){oneAttemptMax}, 0, 155, claim.InDoubt},
		{"neither hold nor cap", nil, time.Hour, 2, claim.InProgress},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			w.runMonitor(t, 3) // gets the initial full scan out of the way
			req := request(secretEventID, c.policy...)
			w.claim(t, req)
			w.clock.Advance(c.after)
			m := w.runMonitor(t, c.polls)
			w.wantState(t, req.Key, c.want)
			put := int64(0)
			if c.want == claim.InDoubt {
				put = 1
			}
			if m.Counters().Put != put || w.putInDoubt[1] != put {
				t.Errorf("counted %d in total and %d for the tenant, want %d", m.Counters().Put, w.putInDoubt[1], put)
			}
			if strings.Contains(w.log.String(), secretEventID) {
				t.Errorf("the log shows an event ID:\n%s", w.log)
			}
			if put == 1 && !strings.Contains(w.log.String(), "hash17") {
				t.Errorf("the log lacks the event's hash:\n%s", w.log)
			}
		})
	}
}

// 1,700 leases take several steps.
func TestFirstScanFindsLeasesThatExpiredBeforeTheMonitorStarted(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var reqs []claim.Request
	for i := range 1700 {
		reqs = append(reqs, request(fmt.Sprint("old-", i), holdPolicy))
	}
	w.claim(t, reqs...)
	w.clock.Advance(time.Hour)
	m := w.runMonitor(t, 1)
	if m.Counters().Put != 1700 || m.Counters().Shards == 0 {
		t.Errorf("counters = %+v, want 1700 put in doubt and some shards held", m.Counters())
	}
}

func TestMonitorTakesOverShardsOnlyAfterTheirLeasesExpire(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.runMonitor(t, 2)
	w.takeAllShards(t, "dead", time.Minute)
	req := request("e", holdPolicy)
	w.claim(t, req)
	w.clock.Advance(lease)
	if m := w.runMonitor(t, 5); m.Counters().Put != 0 || m.Counters().Shards != 0 || m.Counters().Lag < lease {
		t.Errorf("counters while another server holds the shards = %+v, want no work, no shards and a growing lag", m.Counters())
	}
	w.clock.Advance(time.Minute)
	if m := w.runMonitor(t, 1); m.Counters().Put != 1 {
		t.Errorf("counters after the takeover = %+v, want 1 put in doubt", m.Counters())
	}
	w.wantState(t, req.Key, claim.InDoubt)
}

// The write lands after the monitor has found the expired lease, and before its own write.
func TestConcurrentWriteWinsOverTheMonitorWithoutAnError(t *testing.T) {
	t.Parallel()
	for name, race := range map[string]struct {
		do   func(*fixture, *claim.Record) error
		want claim.State
	}{
		"a late completion": {func(w *fixture, r *claim.Record) error {
			return checkApplied(w.store.Transition(t.Context(), []claim.Transition{{
				Kind: claim.Complete, Key: r.Key, Attempt: r.AttemptID, Fence: r.Fence, Completion: completion(),
			}}))
		}, claim.Completed},
		"another monitor": {func(w *fixture, r *claim.Record) error {
			return checkApplied(w.store.Store.Replace(t.Context(), []claim.Swap{claim.NewSwap(claim.PutInDoubt, r, nil)}))
		}, claim.InDoubt},
		"an operator's retry": {func(w *fixture, r *claim.Record) error {
			return checkApplied(w.store.Store.Replace(t.Context(), []claim.Swap{claim.NewSwap(claim.ResolveRetry, r, nil)}))
		}, claim.Released},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			req := request("e", holdPolicy)
			rec := w.claim(t, req)[0]
			w.clock.Advance(lease) // exactly at expiry
			w.store.beforeReplace = func() error { w.store.beforeReplace = nil; return race.do(w, &rec) }
			m := w.runMonitor(t, 3, w.withWebhook)
			if messages := len(w.dispatcher.offered); (messages == 1) != (race.want == claim.InDoubt) {
				t.Errorf("%d webhook messages, want 1 only if the record ends in doubt", messages)
			}
			w.wantState(t, req.Key, race.want)
			if c := m.Counters(); c.Put != 0 || c.Failures != 0 {
				t.Errorf("counters = %+v, want nothing put in doubt and no failures", c)
			}
		})
	}
}

// checkApplied returns an error unless the first item was applied.
func checkApplied(found []storage.Found, err error) error {
	if err == nil && !found[0].Applied {
		err = errors.New("it was not applied")
	}
	return err
}

func completion() *claim.Completion {
	c := claim.Completion{Outcome: claim.Succeeded}.Summed()
	return &c
}

func TestNothingIsPutInDoubtWhileTheClockIsSuspect(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	req := request("e", holdPolicy)
	w.claim(t, req)
	w.clock.Advance(lease)
	w.store.lapsedErr = storage.ErrClockSuspect
	if m := w.runMonitor(t, 5); !m.Counters().ClockSuspect || m.Counters().Put != 0 {
		t.Errorf("counters = %+v, want ClockSuspect and nothing put in doubt", m.Counters())
	}
	if n := strings.Count(w.log.String(), "pass failed"); n != 1 {
		t.Errorf("the failure was logged %d times, want once", n)
	}
	w.wantState(t, req.Key, claim.InProgress)
	w.store.lapsedErr = nil
	if m := w.runMonitor(t, 1); m.Counters().ClockSuspect || m.Counters().Put != 1 {
		t.Errorf("counters after recovery = %+v, want 1 put in doubt and no ClockSuspect", m.Counters())
	}
}

// Another lost message raises the count, keeps the assignee, and reopens a resolved finding.
func TestOneFindingCountsTheLostWebhookMessages(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	loseMessages := func(events ...string) {
		for _, e := range events {
			w.claim(t, request(e, holdPolicy))
		}
		w.clock.Advance(lease)
		w.runMonitor(t, 3, w.withFailingWebhook)
	}
	loseMessages("a", "b")
	w.wantOneFinding(t, "webhook_failed", registry.FindingOpen, 2)
	loseMessages("c")
	f := w.wantOneFinding(t, "webhook_failed", registry.FindingOpen, 3)
	f.State, f.Assignee = registry.FindingAssigned, "kim"
	w.saveFinding(t, f)
	loseMessages("d")
	if f = w.wantOneFinding(t, "webhook_failed", registry.FindingAssigned, 4); f.Assignee != "kim" {
		t.Errorf("assignee = %q, want kim", f.Assignee)
	}
	f.State = registry.FindingResolved
	w.saveFinding(t, f)
	loseMessages("e")
	w.wantOneFinding(t, "webhook_failed", registry.FindingOpen, 1)
}

func (w *fixture) saveFinding(t *testing.T, f registry.Finding) {
	t.Helper()
	if _, err := w.registry.Apply(t.Context(), registry.Change{ID: registry.ID{0: 8, 1: byte(f.Version)}, Findings: []registry.Write[registry.Finding]{registry.Put(f)}}); err != nil {
		t.Fatal(err)
	}
}

func TestFailedPutInDoubtIsRetriedOnTheNextPoll(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.runMonitor(t, 3)
	req := request("e", holdPolicy)
	w.claim(t, req)
	w.clock.Advance(lease + time.Second)
	w.store.beforeReplace = func() error { w.store.beforeReplace = nil; return storage.ErrUnavailable }
	w.runMonitor(t, 2)
	w.wantState(t, req.Key, claim.InDoubt)
}

func TestStalledMonitorGivesUpShardsThatAnotherServerTook(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	polls := 0
	m := w.runMonitor(t, 9, func(c *doubt.Config) {
		pause := c.Pause
		c.Pause = func(ctx context.Context, d time.Duration) error {
			if polls++; polls == 2 {
				w.clock.Advance(time.Minute)
				w.takeAllShards(t, "other", time.Hour)
			}
			return pause(ctx, d)
		}
	})
	if c := m.Counters(); c.Shards != 0 || c.Failures != 0 {
		t.Errorf("counters = %+v, want no shards and no failures", c)
	}
}

// takeAllShards gives every shard lease to owner.
func (w *fixture) takeAllShards(t *testing.T, owner string, ttl time.Duration) {
	t.Helper()
	leases, err := w.registry.Leases(t.Context())
	if err != nil || len(leases.Leases) == 0 {
		t.Fatalf("Leases = %+v, %v; want some", leases, err)
	}
	for i := range leases.Leases {
		if _, held, err := w.registry.Lease(t.Context(), leases.Leases[i].Name, owner, ttl); err != nil || !held {
			t.Fatalf("Lease = %v, %v; want it held", held, err)
		}
	}
}

func TestNewNamesEveryInvalidConfigField(t *testing.T) {
	t.Parallel()
	_, err := doubt.New(doubt.Config{Period: time.Hour})
	for _, name := range []string{"Store", "Registry", "Owner", "Clock", "Pause", "Hash", "TenantName", "Period"} {
		if err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("the error does not name %s: %v", name, err)
		}
	}
}

func TestWebhookMessageShowsEventIDAndDescriptionOnlyIfEnabled(t *testing.T) {
	t.Parallel()
	for _, shown := range []bool{false, true} {
		w := newFixture(t)
		req := request(secretEventID, holdPolicy)
		req.Description = claim.Description{Operation: "POST /pay", Reference: "key"}
		rec := w.claim(t, req)[0]
		w.clock.Advance(lease)
		w.runMonitor(t, 1, w.withWebhook, func(c *doubt.Config) { c.EventIDs = shown })
		if len(w.dispatcher.offered) != 1 {
			t.Fatalf("%d messages, want 1", len(w.dispatcher.offered))
		}
		body := w.dispatcher.offered[0].Body
		var e doubt.Event
		if err := json.Unmarshal(body, &e); err != nil {
			t.Fatal(err)
		}
		want := doubt.Data{
			Tenant: "team-1", TenantID: "1", Consumer: "pay", EventHash: "hash17", Fence: fmt.Sprint(rec.Fence), Attempt: 1,
			LeaseUntil: rec.LeaseUntil.Std(), Why: doubt.LeaseLost,
		}
		if shown {
			want.EventID, want.Operation, want.Reference = secretEventID, "POST /pay", "key"
		}
		if e.Type != doubt.EventType || !reflect.DeepEqual(e.Data, want) || strings.Contains(string(body), secretEventID) != shown {
			t.Errorf("message = %s, want the data %+v", body, want)
		}
	}
}
