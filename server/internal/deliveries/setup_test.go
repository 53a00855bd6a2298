package deliveries

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"
	"uuid"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

const (
	shop      claim.TenantID = 1
	retention                = 2 * time.Hour
	lease                    = 30 * time.Second
)

// faultyActivity counts calls and lets a test replace Write.
type faultyActivity struct {
	activity.Memory
	write func(ctx context.Context, b activity.Batch) (bool, error)

	mu                      sync.Mutex
	reads, rowsRead, writes int
}

func (a *faultyActivity) count(reads, rows, writes int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.reads, a.rowsRead, a.writes = a.reads+reads, a.rowsRead+rows, a.writes+writes
}

func (a *faultyActivity) Get(ctx context.Context, tenant claim.TenantID, keys []string) ([][]byte, error) {
	a.count(1, len(keys), 0)
	return a.Memory.Get(ctx, tenant, keys)
}

func (a *faultyActivity) Range(ctx context.Context, r activity.Range) ([]activity.Row, error) {
	rows, err := a.Memory.Range(ctx, r)
	a.count(1, len(rows), 0)
	return rows, err
}

func (a *faultyActivity) Write(ctx context.Context, b activity.Batch) (bool, error) {
	a.count(0, 0, 1)
	if a.write != nil {
		return a.write(ctx, b)
	}
	return a.Memory.Write(ctx, b)
}

// fixture has the stores that several delivery logs share. The embedded Log is the first server's.
type fixture struct {
	*Log
	t        testing.TB
	clock    *storagetest.Clock
	records  storage.Store
	activity *faultyActivity
	tenants  claim.TenantID // how many; they are numbered from 1
	deleting claim.TenantID
}

func newFixture(t testing.TB) *fixture {
	t.Helper()
	w := &fixture{t: t, clock: storagetest.NewClock(storagetest.Start), activity: &faultyActivity{}, tenants: 2}
	w.records = storagetest.NewModel(w.clock.Now, claim.SweepGrace)
	w.Log = w.newLog()
	return w
}

func (w *fixture) newLog() *Log {
	return New(Config{
		Activity: w.activity, Records: w.records, Clock: w.clock.Now, Logger: slog.New(slog.DiscardHandler),
		Writable: func(id claim.TenantID) bool { return id != w.deleting },
		Tenants: func(yield func(claim.TenantID) bool) {
			for id := range w.tenants {
				if !yield(id + 1) {
					return
				}
			}
		},
	})
}

func (w *fixture) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

type requestOption = func(*claim.Request)

func completed(r *claim.Request)   { r.Record = &claim.Completion{Outcome: claim.Succeeded} }
func otherDigest(r *claim.Request) { r.Digests[0].Value = []byte("other") }
func tooOld(r *claim.Request)      { r.InsertBefore = 1 }
func hold(r *claim.Request)        { r.Policy.Hold = true }

func consumer(name string) requestOption     { return func(r *claim.Request) { r.Key.Consumer = name } }
func tenant(id claim.TenantID) requestOption { return func(r *claim.Request) { r.Key.Tenant = id } }

func newRequest(eventID string, edits ...requestOption) *claim.Request {
	r := &claim.Request{
		Key: claim.Key{Tenant: shop, Consumer: "orders", EventID: eventID}, Attempt: claim.AttemptID(uuid.New()),
		Digests: []claim.Digest{{Scheme: "test", Value: []byte("same")}}, InsertBefore: claim.Never, Lease: lease,
		Policy: claim.Policy{Window: time.Hour, Retention: retention, HoldMax: time.Hour}, Caller: claim.Caller{KeyID: "key"},
	}
	for _, e := range edits {
		e(r)
	}
	return r
}

// send decides a claim as the arbiter does, checks the decision, and notes it in l.
func (w *fixture) send(l *Log, r *claim.Request, want claim.Decision) {
	w.t.Helper()
	found, err := w.records.InsertOrGet(w.t.Context(), []claim.Request{*r})
	w.must(err)
	step := claim.Decide(&found[0].Record, r, found[0].Now)
	if step.Swap.Kind != claim.NoSwap {
		found, err = w.records.Replace(w.t.Context(), []claim.Swap{step.Swap})
		w.must(err)
		step = claim.Decide(&found[0].Record, r, found[0].Now)
	}
	if step.Answer.Decision != want {
		w.t.Fatalf("%v: %v, want %v", r.Key, step.Answer.Decision, want)
	}
	l.Note(r, &step.Answer, w.now())
}

func (w *fixture) claim(eventID string, want claim.Decision, edits ...requestOption) {
	w.t.Helper()
	w.send(w.Log, newRequest(eventID, edits...), want)
}

func (w *fixture) completeAndRedeliver(eventID string, edits ...requestOption) {
	w.t.Helper()
	w.claim(eventID, claim.Granted, append(edits, completed)...)
	w.claim(eventID, claim.Duplicate, edits...)
}

// swap applies an operator's action, such as Forget, to the record of one of shop's events.
func (w *fixture) swap(eventID string, kind claim.SwapKind, change func(*claim.Swap)) {
	w.t.Helper()
	found, err := w.records.Get(w.t.Context(), []claim.Key{newRequest(eventID).Key})
	w.must(err)
	swap := claim.NewSwap(kind, &found[0].Record, nil)
	if change != nil {
		change(&swap)
	}
	found, err = w.records.Replace(w.t.Context(), []claim.Swap{swap})
	if err != nil || !found[0].Applied {
		w.t.Fatalf("swap %d was not applied: %v", kind, err)
	}
}

func (w *fixture) saveAll() {
	w.t.Helper()
	w.must(w.drain(w.t.Context()))
}

// advance moves the clock and runs the cleanups that are then due.
func (w *fixture) advance(d time.Duration) {
	w.t.Helper()
	w.clock.Advance(d)
	for len(w.cleanups.due(&w.cfg, w.now())) > 0 {
		w.must(w.cleanUp(w.t.Context()))
	}
}

func (w *fixture) find(id claim.TenantID, eventID string) Found {
	w.t.Helper()
	found, err := w.Find(w.t.Context(), id, eventID, "", "")
	w.must(err)
	return found
}

// expectEntries checks the entries of one of shop's events, such as "DUPLICATE 2, MISMATCH 1".
func (w *fixture) expectEntries(eventID, want string) {
	w.t.Helper()
	var got []string
	for _, e := range w.find(shop, eventID).Entries {
		got = append(got, fmt.Sprint(e.Decision, " ", e.Count))
	}
	if text := strings.Join(got, ", "); text != want {
		w.t.Errorf("%s has %q, want %q", eventID, text, want)
	}
}

func (w *fixture) countRows(prefix string) int {
	w.t.Helper()
	n := 0
	for r := (activity.Range{Tenant: shop, From: prefix, To: prefix + "\xff", Limit: activity.RowsMax}); ; {
		rows, err := w.activity.Memory.Range(w.t.Context(), r)
		w.must(err)
		if n += len(rows); len(rows) < r.Limit {
			return n
		}
		r.From = rows[len(rows)-1].Key + "\x00"
	}
}

// expectStored checks how many of shop's events are stored with a problem, such as MISMATCH, and
// how many others. The indexes and the head, the tenant's summary row, must agree.
func (w *fixture) expectStored(problems, others int) {
	w.t.Helper()
	h, _, err := w.readHead(w.t.Context(), shop)
	w.must(err)
	got := fmt.Sprint(w.countRows(eventPrefix), w.countRows(duePrefix), w.countRows(classPrefix[problem]), w.countRows(classPrefix[routine]), h.events)
	if want := fmt.Sprint(problems+others, problems+others, problems, others, []int{problems, others}); got != want {
		w.t.Errorf("events, due index, class indexes and head: %s, want %s", got, want)
	}
}
