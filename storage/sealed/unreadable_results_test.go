package sealed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// storesThatCannotDecrypt returns a store over b's records for each cause of unreadable results.
func storesThatCannotDecrypt(b *fixture) map[string]*Store {
	wrong := newFakeKMS("other")
	impostor, err := NewLocalKEK("kms-1", bytes.Repeat([]byte("wrong kek"), kekLen)[:kekLen])
	if err != nil {
		b.t.Fatal(err)
	}
	down := newFakeKMS("kms-1")
	down.setFailure(errKMS, false)
	reg := &failingRegistry{Registry: b.reg, loadErr: storage.ErrUnavailable}
	ringWithoutRegistry, err := NewRing(RingConfig{Registry: reg, KEKs: []KEK{b.kms}, Clock: b.clock.Now})
	if err != nil {
		b.t.Fatal(err)
	}
	damaged, err := New(Config{Store: tamperedStore{b.rawStore, func(r *claim.Record) {
		ct := []byte(r.Completion.ContentType)
		ct[markerLen-2] ^= 0x01
		r.Completion.ContentType = string(ct)
	}}, Keys: b.ring})
	if err != nil {
		b.t.Fatal(err)
	}
	none, err := New(Config{Store: b.rawStore, WritePlain: true})
	if err != nil {
		b.t.Fatal(err)
	}
	return map[string]*Store{
		"the service fails": b.storeWithKeys(b.newRing(down)), "another key of that name": b.storeWithKeys(b.newRing(impostor)),
		"a key that is not configured": b.storeWithKeys(b.newRing(wrong)), "no keys": none,
		"no registry": b.storeWithKeys(ringWithoutRegistry), "damaged": damaged,
	}
}

func TestEventStaysCompletedWhenItsResultIsUnreadable(t *testing.T) {
	t.Parallel()
	for name := range storesThatCannotDecrypt(newFixture(t)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newFixture(t)
			k, c := key(1, "own", "e"), successWithBody("a result")
			rec := b.claimAndComplete(b.Store, k, c)
			s := storesThatCannotDecrypt(b)[name]
			if got := b.wantUnreadable(s, k); got.Outcome != c.Outcome || got.ContentType != c.ContentType || got.Metadata != nil {
				t.Errorf("completion = %+v, want the original outcome and content type, and no metadata", got)
			}
			// wantUnreadable read the result three times: by Get, by List and by another attempt's claim.
			if n := s.SealStats(); n.Unavailable+n.Damaged != 3 || (n.Damaged == 3) != (name == "damaged") || n.Shredded+n.Opened+n.Unkept != 0 {
				t.Errorf("stats = %+v, want 3 failed reads, counted as damaged only for corruption", n)
			}
			b.wantResendAccepted(s, &rec, c)
			wantExpiryAndForgetToWork(b, s, k)
		})
	}
}

// wantExpiryAndForgetToWork checks that an expired event is granted again, and that a completed
// event can be forgotten. Neither needs to read the stored result.
func wantExpiryAndForgetToWork(b *fixture, s *Store, k claim.Key) {
	b.t.Helper()
	b.clock.Advance(3 * request(k, 1).Policy.Retention)
	next := request(k, 50)
	rec := b.onlyRecord(s.InsertOrGet(b.t.Context(), []claim.Request{next}))
	step := claim.Decide(&rec, &next, claim.FromTime(b.clock.Now()))
	if step.Swap.Kind != claim.BeginAnew {
		b.t.Fatalf("decision for an expired record = %+v, want a new record generation (BeginAnew)", step)
	}
	f, err := s.Replace(b.t.Context(), []claim.Swap{step.Swap})
	if fresh := b.onlyRecord(f, err); !f[0].Applied || fresh.AttemptID != next.Attempt {
		b.t.Fatalf("Replace = %+v, want it applied for the new attempt", f)
	}
	other := key(k.Tenant, k.Consumer, k.EventID+" forgotten")
	b.claimAndComplete(b.Store, other, successWithBody("a result"))
	found := b.get(s, other)
	verb := claim.Verb{Kind: claim.Forget, Key: other, Fence: found.Record.Fence, State: claim.Completed}
	ruling, swap := verb.Rule(&found.Record, found.Now)
	if ruling != claim.SwapAllowed {
		b.t.Fatalf("ruling on forget = %v, want SwapAllowed", ruling)
	}
	b.onlyRecord(s.Replace(b.t.Context(), []claim.Swap{swap}))
	if f := b.get(s, other); f.Record.State != claim.Forgotten || f.Record.Completion != nil {
		b.t.Errorf("record = %+v, want forgotten without a completion", f.Record)
	}
}

func TestCorruptBodyKeepsItsDigestForConflictChecks(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	k, c := key(1, "own", "e"), successWithBody(strings.Repeat("a result ", 200))
	rec := b.claimAndComplete(b.Store, k, c)
	s, err := New(Config{Store: tamperedStore{b.rawStore, func(r *claim.Record) { r.Completion.Body[Overhead] ^= 1 }}, Keys: b.ring})
	if err != nil {
		t.Fatal(err)
	}
	if got := b.wantUnreadable(s, k); got.Sum != c.Sum {
		t.Errorf("completion = %+v, want the original digest", got)
	}
	b.wantResendAccepted(s, &rec, c)
	other := completeTransition(&rec, successWithBody("another"))
	found := b.onlyRecord(s.Transition(t.Context(), []claim.Transition{other}))
	if reply, _ := other.Explain(&found, claim.FromTime(b.clock.Now())); reply.Status != claim.ResultConflict {
		t.Errorf("a different result: %+v, want ResultConflict", reply)
	}
}

// The reason matters to the caller: if the response was merely full (BatchBudget), it requests the
// result again.
func TestDriversOmissionReasonIsNotReplacedByUnreadable(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	k := key(1, "own", "e")
	b.claimAndComplete(b.Store, k, new(claim.Completion{Outcome: claim.Succeeded, Body: []byte("a result")}.Summed()))
	for _, why := range []claim.Omission{claim.BatchBudget, claim.StoreFull} {
		s, err := New(Config{Keys: noKeys{}, Store: tamperedStore{b.rawStore, func(r *claim.Record) { r.Completion = r.Completion.Without(why) }}})
		if err != nil {
			t.Fatal(err)
		}
		if f := b.get(s, k); f.Err != nil || f.Record.Completion.Omitted != why {
			t.Errorf("Get = %v, %+v; want omitted as %v", f.Err, f.Record.Completion, why)
		}
	}
}

// completionPaths are the store calls with which an attempt can record its result. Setting
// Request.Record makes a claim also complete the event ("one shot").
var completionPaths = map[string]func(b *fixture, k claim.Key, c *claim.Completion) ([]storage.Found, error){
	"one shot": func(b *fixture, k claim.Key, c *claim.Completion) ([]storage.Found, error) {
		r := request(k, 1)
		r.Record = c
		return b.InsertOrGet(b.t.Context(), []claim.Request{r})
	},
	"transition": func(b *fixture, k claim.Key, c *claim.Completion) ([]storage.Found, error) {
		rec := b.onlyRecord(b.InsertOrGet(b.t.Context(), []claim.Request{request(k, 1)}))
		return b.Transition(b.t.Context(), []claim.Transition{completeTransition(&rec, c)})
	},
	"take over": func(b *fixture, k claim.Key, c *claim.Completion) ([]storage.Found, error) {
		rec := b.onlyRecord(b.InsertOrGet(b.t.Context(), []claim.Request{request(k, 1)}))
		rec = b.onlyRecord(b.Transition(b.t.Context(), []claim.Transition{{Kind: claim.Release, Key: k, Attempt: rec.AttemptID, Fence: rec.Fence}}))
		r := request(k, 2)
		r.Record = c
		return b.Replace(b.t.Context(), []claim.Swap{claim.NewSwap(claim.TakeOver, &rec, &r)})
	},
	"on its own grant": func(b *fixture, k claim.Key, c *claim.Completion) ([]storage.Found, error) {
		r := request(k, 1)
		rec := b.onlyRecord(b.InsertOrGet(b.t.Context(), []claim.Request{r}))
		r.Record = c
		return b.Replace(b.t.Context(), []claim.Swap{claim.NewSwap(claim.RecordOwn, &rec, &r)})
	},
	"after record expiry": func(b *fixture, k claim.Key, c *claim.Completion) ([]storage.Found, error) {
		rec := b.onlyRecord(b.InsertOrGet(b.t.Context(), []claim.Request{request(k, 1)}))
		b.clock.Advance(3 * rec.Policy.Retention)
		r := request(k, 2)
		r.Record = c
		return b.Replace(b.t.Context(), []claim.Swap{claim.NewSwap(claim.BeginAnew, &rec, &r)})
	},
}

// The event must count as completed, because its handler has already run.
func TestCompletionWithoutAKeyIsStoredWithoutItsBody(t *testing.T) {
	t.Parallel()
	for name, do := range completionPaths {
		for kind, contentType := range map[string]string{"": "text/plain", ", content type that looks encrypted": sealedPrefix + "x"} {
			t.Run(name+kind, func(t *testing.T) {
				t.Parallel()
				b := newFixture(t)
				c := successWithBody("a result")
				c.ContentType = contentType
				k := key(1, "own", "e")
				b.kms.setFailure(errKMS, false)
				rec := b.onlyRecord(do(b, k, c))
				if got := rec.Completion; rec.State != claim.Completed || got.Omitted != claim.Unreadable || !got.Same(c) || got.Body != nil {
					t.Fatalf("record = %+v, want completed with an unreadable result", rec)
				}
				raw := b.get(b.rawStore, k).Record.Completion
				if raw.Omitted != claim.Unreadable || raw.Body != nil || raw.Sum != [32]byte{} || raw.Outcome != c.Outcome || raw.Metadata != nil {
					t.Errorf("stored completion = %+v, want outcome and metadata without body or digest", raw)
				}
				if string(c.Body) != "a result" || c.Omitted != claim.NotOmitted || c.ContentType != contentType {
					t.Errorf("the caller's completion was changed: %+v", c)
				}
				b.clock.Advance(time.Microsecond)
				for range 2 { // first without the key and then with it: the body stays lost
					if got := b.wantUnreadable(b.Store, k); got.ContentType != contentType {
						t.Errorf("completion = %+v, want the original content type", got)
					}
					b.wantResendAccepted(b.Store, &rec, c)
					b.kms.setFailure(nil, false)
					b.clock.Advance(b.ring.cfg.RetryAfter)
				}
				if n := b.SealStats(); n.Unkept != 1 || n.Damaged+n.Shredded+n.Unavailable != 0 {
					t.Errorf("stats = %+v, want 1 result stored without its body (Unkept) and no other failures", n)
				}
				b.claimAndComplete(b.Store, key(1, "own", "later"), c)
			})
		}
	}
}

// Unlike a worker's completion, an operator's resolution can be retried, so it fails instead of
// losing its body. A resolution without a body needs no key.
func TestResolveWithoutAKeyFailsOnlyItsOwnItem(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	c := successWithBody("a result")
	// resolve lets a lease expire under a policy that forbids takeovers, and returns the resolution.
	resolve := func(event string) claim.Swap {
		r := request(key(1, "own", event), 1)
		r.Policy.Hold = true
		rec := b.onlyRecord(b.InsertOrGet(t.Context(), []claim.Request{r}))
		b.clock.Advance(r.Lease)
		swap := claim.NewSwap(claim.ResolveComplete, &rec, nil)
		swap.Result = c
		return swap
	}
	resolution := resolve("doubt")
	oneShot := request(key(1, "own", "shot"), 2)
	rec := b.onlyRecord(b.InsertOrGet(t.Context(), []claim.Request{oneShot}))
	oneShot.Record = c
	empty := resolve("empty")
	none := claim.Completion{Outcome: claim.Rejected}.Summed()
	empty.Result = &none
	b.kms.setFailure(errKMS, false)
	// The batch has a resolution with a body, a worker's completion, and a resolution without a body.
	found, err := b.Replace(t.Context(), []claim.Swap{resolution, claim.NewSwap(claim.RecordOwn, &rec, &oneShot), empty})
	if err != nil || !errors.Is(found[0].Err, storage.ErrUnavailable) || found[0].Record.State != claim.Absent {
		t.Fatalf("Replace = %v, %+v; want ErrUnavailable for the first item only", err, found)
	}
	if found[1].Err != nil || found[1].Record.Completion.Omitted != claim.Unreadable || found[2].Err != nil || !found[2].Applied {
		t.Errorf("the other items = %+v, want both to succeed", found[1:])
	}
	if raw := b.get(b.rawStore, resolution.Key).Record; raw.State != claim.InProgress || raw.Completion != nil {
		t.Errorf("record of the failed resolution = %+v, want still in progress", raw)
	}
	if n := b.SealStats(); n.Unavailable != 1 || n.Unkept != 1 {
		t.Errorf("stats = %+v, want 1 rejected write (Unavailable) and 1 result stored without its body (Unkept)", n)
	}
	if _, err := b.Replace(t.Context(), []claim.Swap{resolution, resolution}); !errors.Is(err, storage.ErrRepeatedKey) {
		t.Errorf("the failing item twice in a batch: err = %v, want ErrRepeatedKey", err)
	}
	b.kms.setFailure(nil, false)
	b.clock.Advance(b.ring.cfg.RetryAfter)
	b.onlyRecord(b.Replace(t.Context(), []claim.Swap{resolution}))
	b.wantResult(b.Store, resolution.Key, c)
}

func TestCompletionStoredWithoutABodySurvivesReopening(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	fs := vfs.NewMem()
	driver := openPebble(t, fs, b.clock.Now, claim.SweepGrace)
	down, c, k := b.storeWithKeys(noKeys{}), successWithBody(strings.Repeat("a result", 1000)), key(1, "own", "e")
	down.Store = driver
	rec := b.onlyRecord(down.InsertOrGet(t.Context(), []claim.Request{request(k, 1)}))
	b.onlyRecord(down.Transition(t.Context(), []claim.Transition{completeTransition(&rec, c)}))
	if err := driver.Close(); err != nil {
		t.Fatal(err)
	}
	again := b.storeWithKeys(b.ring)
	again.Store = openPebble(t, fs, b.clock.Now, claim.SweepGrace)
	b.wantUnreadable(again, k)
	b.wantResendAccepted(again, &rec, c)
}

// Each cause is logged once per NoticeEvery, with the number of suppressed occurrences.
func TestFailureLogsAreRateLimitedAndHideUserData(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	c := successWithBody("canary result")
	for i := range 10 {
		b.claimAndComplete(b.Store, key(1, "own", fmt.Sprint("done-", i)), c)
	}
	var log bytes.Buffer
	s, err := New(Config{Store: b.rawStore, Keys: noKeys{}, Logger: slog.New(slog.NewTextHandler(&log, nil)), Clock: b.clock.Now})
	if err != nil {
		t.Fatal(err)
	}
	broken := b.storeWithKeys(b.ring)
	broken.Store = tamperedStore{b.rawStore, func(r *claim.Record) { r.Completion.Body[Overhead] ^= 1 }}
	broken.omissions.logger, broken.omissions.clock = s.omissions.logger, s.omissions.clock
	// Each round has 10 failures of each cause: unavailable key, corrupt body, and body not stored.
	for round := range 2 {
		for i := range 10 {
			b.get(s, key(1, "own", fmt.Sprint("done-", i)))
			b.get(broken, key(1, "own", fmt.Sprint("done-", i)))
			oneShot := request(key(1, "own", fmt.Sprint("new-", round, i)), 1)
			oneShot.Record = c
			b.onlyRecord(s.InsertOrGet(t.Context(), []claim.Request{oneShot}))
		}
		b.clock.Advance(NoticeEvery - time.Microsecond)
		b.get(s, key(1, "own", "done-0"))
		b.clock.Advance(time.Microsecond)
	}
	text := log.String()
	for message, level := range map[string]string{textUnavailable: "WARN", textDamaged: "ERROR", textNotStored: "ERROR"} {
		if n := strings.Count(text, message); n != 2 || !strings.Contains(text, "level="+level+` msg="`+message) {
			t.Errorf("%q is logged %d times, want twice at its level:\n%s", message, n, text)
		}
	}
	// The first of each 10 is logged and 9 are suppressed. The extra read makes that 10 for one cause.
	if !strings.Contains(text, "others_before=9") || !strings.Contains(text, "others_before=10") || strings.Contains(text, "canary") || strings.Contains(text, "done-") {
		t.Errorf("want suppressed counts of 9 and 10, and no results or event IDs, in the log:\n%s", text)
	}
	// A store without a logger uses the ring's.
	b.kms.setFailure(errKMS, false)
	b.wantUnreadable(b.storeWithKeys(b.newRing(b.kms)), key(1, "own", "done-0"))
	if !strings.Contains(b.log.String(), textUnavailable) {
		t.Errorf("the ring's log does not report the unavailable key:\n%s", b.log)
	}
}

// flakyKeys fails every third call.
type flakyKeys struct {
	KeyRing
	n *int
}

func (f flakyKeys) injectedFailure() error {
	if *f.n++; *f.n%3 == 0 {
		return errKMS
	}
	return nil
}

func (f flakyKeys) DataKey(ctx context.Context, tenant claim.TenantID, consumer string) (DataKey, error) {
	if err := f.injectedFailure(); err != nil {
		return DataKey{}, err
	}
	return f.KeyRing.DataKey(ctx, tenant, consumer)
}

func (f flakyKeys) Open(ctx context.Context, tenant claim.TenantID, consumer string, id uint32) (DataKey, error) {
	if err := f.injectedFailure(); err != nil {
		return DataKey{}, err
	}
	return f.KeyRing.Open(ctx, tenant, consumer, id)
}

func TestIntermittentKeyFailuresNeverCauseASecondGrant(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	n := 0
	s := b.storeWithKeys(flakyKeys{derivedKeys{}, &n})
	c := successWithBody("a result")
	bodies := 0
	for i := range 100 {
		k := key(1, "own", fmt.Sprint(i))
		rec := b.onlyRecord(s.InsertOrGet(t.Context(), []claim.Request{request(k, 1)}))
		f, err := s.Transition(t.Context(), []claim.Transition{completeTransition(&rec, c)})
		if b.onlyRecord(f, err); !f[0].Applied {
			t.Fatalf("event %d: completion = %+v, want applied", i, f)
		}
		b.wantResendAccepted(s, &rec, c)
		again := request(k, 2)
		found := b.onlyRecord(s.InsertOrGet(t.Context(), []claim.Request{again}))
		if a := claim.Decide(&found, &again, claim.FromTime(b.clock.Now())).Answer; a.Decision != claim.Duplicate {
			t.Fatalf("event %d: second attempt = %+v, want a duplicate", i, a)
		}
		bodies += len(found.Completion.Body)
	}
	if stats := s.SealStats(); bodies == 0 || bodies == 100*len(c.Body) || stats.Unkept == 0 || stats.Unavailable == 0 {
		t.Errorf("%d body bytes, stats %+v; want a mix of successful and failed reads and writes", bodies, stats)
	}
}
