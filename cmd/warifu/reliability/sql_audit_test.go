package reliability_test

import (
	"slices"
	"strings"
	"testing"
	"uuid"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sqlstore"
)

// After a fault test, these helpers compare what the clients saw with what the database stored.

// shopID is the ID of the tenant "shop", which every host declares.
const shopID claim.TenantID = 1

// readRecords reads from the database directly, bypassing the servers and proxies.
func (c *cluster) readRecords(keys []claim.Key) []storage.Found {
	c.t.Helper()
	s, err := sqlstore.Open(c.t.Context(), sqlstore.Config{URL: c.url, Conns: 1, SweepConns: 1})
	if err != nil {
		c.t.Fatal(err)
	}
	defer func() {
		if err := s.Close(); err != nil {
			c.t.Error(err)
		}
	}()
	var found []storage.Found
	for some := range slices.Chunk(keys, claim.BatchItemsMax) {
		more, err := s.Get(c.t.Context(), some)
		if err != nil {
			c.t.Fatal(err)
		}
		found = append(found, more...)
	}
	for i := range found {
		if found[i].Err != nil {
			c.t.Fatalf("%v: %v", keys[i], found[i].Err)
		}
	}
	return found
}

// storedAsLookups returns the stored record of each key in a history, as a lookup entry.
// Adding these to the history makes the checker verify the database's final state.
func (c *cluster) storedAsLookups(h *history) []historyEntry {
	c.t.Helper()
	var keys []claim.Key
	for _, events := range h.byKey() {
		keys = append(keys, claim.Key{Tenant: shopID, Consumer: events[0].op.consumer, EventID: events[0].op.event})
	}
	call := h.now()
	found := c.readRecords(keys)
	end := h.now()
	events := make([]historyEntry, len(keys))
	for i, k := range keys {
		rec := &found[i].Record
		r := reply{verdict: rec.Effective(found[i].Now).String()}
		if rec.State != claim.Absent {
			r.attempt, r.number, r.fence = uuid.UUID(rec.AttemptID).String(), rec.Attempt, int64(rec.Fence)
			r.takeover = takeoverNames[rec.Takeover]
		}
		if rec.Completion != nil {
			r.body = abbreviate(string(rec.Completion.Body))
		}
		o := op{kind: lookupCall, consumer: k.Consumer, event: k.EventID}
		events[i] = historyEntry{client: clientCount, op: o, reply: r, call: call, end: end, server: -1}
	}
	return events
}

var takeoverNames = map[claim.Takeover]string{
	claim.NoTakeover: "UNSPECIFIED", claim.LeaseLapsed: "LEASE_LAPSED", claim.AttemptReleased: "RELEASED",
}

// requireGuarantees checks what the workers saw of each event, and compares it with the
// database. It also fails if the run lacked one of the interesting outcomes.
func (pool *workerPool) requireGuarantees(c *cluster) {
	pool.t.Helper()
	var keys []claim.Key
	var events []eventKey
	for e := range pool.mu.logs {
		keys, events = append(keys, claim.Key{Tenant: shopID, Consumer: e.consumer, EventID: e.event}), append(events, e)
	}
	counts := map[string]int{}
	for i, got := range c.readRecords(keys) {
		e, f := events[i], pool.mu.logs[events[i]]
		if err := f.violations(e); err != nil {
			pool.t.Errorf("%v: %v", e, err)
		}
		f.countOutcomes(counts)
		f.mustBeStored(pool.t, e, &got)
	}
	pool.t.Logf("%d events: %v", len(events), counts)
	for _, what := range []string{"taken over", "in doubt", "completed without a retry", "completed after a retry"} {
		if counts[what] == 0 {
			pool.t.Errorf("no event was %s, want at least one: %v", what, counts)
		}
	}
}

func (el *eventLog) countOutcomes(counts map[string]int) {
	switch {
	case len(el.runs) > 1:
		counts["taken over"]++
	case el.inDoubt > 0:
		counts["in doubt"]++
	}
	// Each event is delivered copiesPerEvent times, so any further try is a retry.
	if el.tries == copiesPerEvent {
		counts["completed without a retry"]++
	} else if len(el.accepted) > 0 {
		counts["completed after a retry"]++
	}
	counts["runs"] += len(el.runs)
	counts["tries"] += el.tries
}

// mustBeStored compares what was acknowledged with the record.
func (el *eventLog) mustBeStored(t *testing.T, e eventKey, got *storage.Found) {
	t.Helper()
	rec := &got.Record
	for _, r := range el.runs {
		if int64(rec.Fence) < r.fence {
			t.Errorf("%v: the record has fence %d, want at least the granted %d", e, rec.Fence, r.fence)
		}
	}
	if len(el.accepted) == 0 {
		return
	}
	body := el.accepted[0].body
	if rec.State != claim.Completed || string(rec.Completion.Body) != body {
		t.Errorf("%v: %.100q was acknowledged, but the record is %v %+v", e, body, rec.State, rec.Completion)
	}
	if !el.explainsResult(e, rec, strings.TrimRight(body, ".")) {
		t.Errorf("%v: the result %.100q does not belong to the record's attempt %d and fence %d; runs: %+v", e, body, rec.Attempt, rec.Fence, el.runs)
	}
}

// explainsResult reports whether body comes from the run that held the record's
// grant. If no handler ran under that grant, it may come from an earlier run: a
// client uses a takeover to record work that it has already finished.
func (el *eventLog) explainsResult(e eventKey, rec *claim.Record, body string) bool {
	fence := int64(rec.Fence)
	if slices.ContainsFunc(el.runs, func(r handlerRun) bool { return r.fence == fence }) {
		return body == resultOf(e, rec.Attempt, fence)
	}
	return e.consumer == regrantConsumer && slices.ContainsFunc(el.runs, func(r handlerRun) bool {
		return r.fence < fence && body == resultOf(e, r.attempt, r.fence)
	})
}
