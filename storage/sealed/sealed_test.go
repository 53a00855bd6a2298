package sealed

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// tamperedStore applies edit to every completed record that it returns.
type tamperedStore struct {
	storage.Store
	edit func(*claim.Record)
}

func (e tamperedStore) Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	found, err := e.Store.Get(ctx, keys)
	for i := range found {
		e.change(&found[i].Record)
	}
	return found, err
}

func (e tamperedStore) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	found, err := e.Store.InsertOrGet(ctx, reqs)
	for i := range found {
		e.change(&found[i].Record)
	}
	return found, err
}

func (e tamperedStore) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	found, err := e.Store.Transition(ctx, ts)
	for i := range found {
		e.change(&found[i].Record)
	}
	return found, err
}

// List returns the same edited records as Get, because a listing has no bodies to edit.
func (e tamperedStore) List(ctx context.Context, l storage.List) (storage.Page, error) {
	page, err := e.Store.List(ctx, l)
	for i := range page.Records {
		full, err := e.Get(ctx, []claim.Key{page.Records[i].Key})
		if err != nil {
			return page, err
		}
		page.Records[i] = full[0].Record
	}
	return page, err
}

func (e tamperedStore) change(rec *claim.Record) {
	if rec.Completion != nil {
		c := *rec.Completion
		c.Body, c.Metadata = bytes.Clone(c.Body), slices.Clone(c.Metadata)
		rec.Completion = &c
		e.edit(rec)
	}
}

// Sealing (authenticated encryption) stores the body in an envelope, and the encrypted digest inside
// the content type. Each edit simulates tampering with the stored record.
func TestMovedOrAlteredResultIsUnreadableButStaysCompleted(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	here := key(1, "own", "here")
	c := successWithBody(strings.Repeat("secret ", 200))
	b.claimAndComplete(b.Store, here, c)
	stored := b.get(b.rawStore, here).Record
	sealedFor := func(k claim.Key) claim.Completion {
		b.claimAndComplete(b.Store, k, c)
		return *b.get(b.rawStore, k).Record.Completion
	}
	later := *successWithBody("later")
	edits := map[string]func(*claim.Record){
		"copied from another event":                replaceCompletion(sealedFor(key(1, "own", "there"))),
		"copied from a second undeclared consumer": replaceCompletion(sealedFor(key(1, "another", "here"))),
		"copied from an undeclared consumer":       replaceCompletion(sealedFor(key(1, "other", "here"))),
		"body of another event":                    func(r *claim.Record) { r.Completion.Body = sealedFor(key(1, "own", "body")).Body },
		"digest of another event":                  func(r *claim.Record) { r.Completion.ContentType = sealedFor(key(1, "own", "digest")).ContentType },
		"attempt ID changed":                       func(r *claim.Record) { r.AttemptID = attempt(2) },
		"the digest as the body":                   func(r *claim.Record) { r.Completion.Body, _ = digestEnvelope(r.Completion.ContentType) },
		"plaintext body with a sealed digest":      func(r *claim.Record) { r.Completion.Body = later.Body },
		"outcome changed":                          func(r *claim.Record) { r.Completion.Outcome = claim.Rejected },
		"content type changed":                     func(r *claim.Record) { r.Completion.ContentType += "x" },
		"metadata changed":                         func(r *claim.Record) { r.Completion.Metadata[0].Value = "w" },
		"more metadata":                            func(r *claim.Record) { r.Completion.Metadata = append(r.Completion.Metadata, claim.Pair{Name: "z"}) },
		"body without its last byte":               func(r *claim.Record) { r.Completion.Body = r.Completion.Body[:len(r.Completion.Body)-1] },
		"body shorter than an envelope":            func(r *claim.Record) { r.Completion.Body = r.Completion.Body[:Overhead-1] },
		"a content type cut short":                 func(r *claim.Record) { r.Completion.ContentType = r.Completion.ContentType[:markerLen-1] },
		"bound to the fence":                       func(r *claim.Record) { r.Completion.Body[1] |= flagByFence },
		"compression flag cleared":                 func(r *claim.Record) { r.Completion.Body[1] &^= flagZstd },
	}
	for name, edit := range edits {
		s, err := New(Config{Store: tamperedStore{b.rawStore, edit}, Keys: b.ring})
		if err != nil {
			t.Fatal(err)
		}
		t.Run(name, func(t *testing.T) {
			b.wantUnreadable(s, here)
			// wantUnreadable reads the result three times: by Get, by List and by another attempt's claim.
			if n := s.SealStats(); n.Damaged != 3 || n.Opened+n.Unavailable != 0 {
				t.Errorf("stats = %+v, want 3 damaged reads and no others", n)
			}
		})
	}
	// Another tenant's keys are never tried, so a result copied from there looks shredded, as if its
	// key had been destroyed.
	elsewhere, err := New(Config{Store: tamperedStore{b.rawStore, replaceCompletion(sealedFor(key(2, "own", "here")))}, Keys: b.ring})
	if err != nil {
		t.Fatal(err)
	}
	b.wantShredded(elsewhere, here, c)
	if got := b.get(b.rawStore, here).Record; !storagetest.SameRecord(got, stored) {
		t.Fatal("the test has changed the store")
	}
	b.wantResult(b.Store, here, c)
}

func replaceCompletion(c claim.Completion) func(*claim.Record) {
	return func(r *claim.Record) {
		r.Completion.Body, r.Completion.ContentType, r.Completion.Sum = c.Body, c.ContentType, c.Sum
	}
}

func TestChangingAnyStoredByteIsDetected(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	k, c := key(1, "other", "e"), successWithBody("a result")
	b.claimAndComplete(b.Store, k, c)
	stored := b.get(b.rawStore, k).Record.Completion
	read := func(edit func(*claim.Record)) storage.Found {
		s, err := New(Config{Store: tamperedStore{b.rawStore, edit}, Keys: b.ring})
		if err != nil {
			t.Fatal(err)
		}
		return b.get(s, k)
	}
	for i := range stored.Body {
		f := read(func(r *claim.Record) { r.Completion.Body[i] ^= 0x10 })
		got := f.Record.Completion
		if f.Err != nil || got.Omitted != claim.Unreadable || got.Body != nil || got.Sum != c.Sum {
			t.Fatalf("byte %d of the body: %v, %+v; want unreadable with the digest intact", i, f.Err, got)
		}
	}
	for i := len(sealedPrefix); i < len(stored.ContentType); i++ {
		f := read(func(r *claim.Record) {
			ct := []byte(r.Completion.ContentType)
			ct[i] ^= 0x02
			r.Completion.ContentType = string(ct)
		})
		// The first 8 base64 characters include the key ID. A change there refers to a key that does not
		// exist, which looks like shredding.
		shredded := f.Err == nil && f.Record.Completion.Omitted == claim.Shredded && i < len(sealedPrefix)+8
		got := f.Record.Completion
		if !shredded && (f.Err != nil || got.Omitted != claim.Unreadable || got.Body != nil || got.Sum == c.Sum) {
			t.Fatalf("byte %d of the content type: %v, %+v; want unreadable without the digest", i, f.Err, f.Record.Completion)
		}
	}
}

// The ciphertext is bound to the attempt ID, except that an operator's resolution binds it to the
// fencing token. Setting Request.Record makes a claim also complete the event ("one shot").
func TestEveryWritePathSealsTheResult(t *testing.T) {
	t.Parallel()
	for name, do := range map[string]func(b *fixture, k claim.Key, c *claim.Completion) claim.Record{
		"one shot": func(b *fixture, k claim.Key, c *claim.Completion) claim.Record {
			r := request(k, 1)
			r.Record = c
			return b.onlyRecord(b.InsertOrGet(b.t.Context(), []claim.Request{r}))
		},
		"transition": func(b *fixture, k claim.Key, c *claim.Completion) claim.Record {
			return b.claimAndComplete(b.Store, k, c)
		},
		"take over": func(b *fixture, k claim.Key, c *claim.Completion) claim.Record {
			rec := b.onlyRecord(b.InsertOrGet(b.t.Context(), []claim.Request{request(k, 1)}))
			rec = b.onlyRecord(b.Transition(b.t.Context(), []claim.Transition{{Kind: claim.Release, Key: k, Attempt: rec.AttemptID, Fence: rec.Fence}}))
			r := request(k, 2)
			r.Record = c
			return b.onlyRecord(b.Replace(b.t.Context(), []claim.Swap{claim.NewSwap(claim.TakeOver, &rec, &r)}))
		},
		"on its own grant": func(b *fixture, k claim.Key, c *claim.Completion) claim.Record {
			r := request(k, 1)
			rec := b.onlyRecord(b.InsertOrGet(b.t.Context(), []claim.Request{r}))
			r.Record = c
			return b.onlyRecord(b.Replace(b.t.Context(), []claim.Swap{claim.NewSwap(claim.RecordOwn, &rec, &r)}))
		},
		"resolved": func(b *fixture, k claim.Key, c *claim.Completion) claim.Record {
			r := request(k, 1)
			r.Policy.Hold = true // an expired lease then awaits an operator's resolution
			rec := b.onlyRecord(b.InsertOrGet(b.t.Context(), []claim.Request{r}))
			b.clock.Advance(r.Lease)
			swap := claim.NewSwap(claim.ResolveComplete, &rec, nil)
			swap.Result = c
			return b.onlyRecord(b.Replace(b.t.Context(), []claim.Swap{swap}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newFixture(t)
			k, c := key(1, "own", "e"), successWithBody("a result")
			rec := do(b, k, c)
			if rec.State != claim.Completed || !rec.Completion.Same(c) || string(rec.Completion.Body) != "a result" {
				t.Fatalf("returned completion = %+v, want the plaintext result", rec.Completion)
			}
			b.wantResult(b.Store, k, c)
			raw := b.get(b.rawStore, k).Record.Completion
			if e, err := parseEnvelope(raw.Body); err != nil || e.flags&flagByFence != 0 != (name == "resolved") || raw.Sum == c.Sum {
				t.Fatalf("stored envelope = %v, %+v; want it bound to the fence only if resolved, and no plaintext digest", err, e)
			}
			if c.ContentType != "text/plain" || string(c.Body) != "a result" {
				t.Fatalf("the caller's completion was changed: %+v", c)
			}
		})
	}
}

func TestResultThatLooksLikeAnEnvelopeIsReturnedUnchanged(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	victim := key(1, "own", "victim")
	b.claimAndComplete(b.Store, victim, successWithBody("the victim's"))
	raw := b.get(b.rawStore, victim).Record.Completion
	plain, err := New(Config{Store: b.rawStore, Keys: b.ring, WritePlain: true})
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	for _, contentType := range []string{"", "text/plain", raw.ContentType, sealedPrefix, escapedPrefix, escapedPrefix + raw.ContentType, reservedByte, reservedByte + "q"} {
		for _, body := range [][]byte{raw.Body, nil, []byte("x")} {
			for _, s := range []*Store{b.Store, plain} {
				c := claim.Completion{Outcome: claim.Succeeded, ContentType: contentType, Body: body}.Summed()
				n++
				k := key(1, "own", fmt.Sprint(n))
				b.claimAndComplete(s, k, &c)
				b.wantResult(b.Store, k, &c)
				b.wantResult(plain, k, &c)
			}
		}
	}
	// A result from before encryption was enabled cannot have the reserved byte: the server rejects it.
	old := claim.Completion{Outcome: claim.Succeeded, ContentType: "text/plain", Body: raw.Body}.Summed()
	rec := b.onlyRecord(b.rawStore.InsertOrGet(t.Context(), []claim.Request{request(key(1, "own", "old"), 1)}))
	b.onlyRecord(b.rawStore.Transition(t.Context(), []claim.Transition{completeTransition(&rec, &old)}))
	b.wantResult(b.Store, rec.Key, &old)
}

// No two envelopes are equal, so ciphertexts cannot be compared. The digest also works if the
// store has dropped the body.
func TestResentCompletionIsRecognizedByItsDigest(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	k, c := key(1, "own", "e"), successWithBody("a result")
	rec := b.claimAndComplete(b.Store, k, c)
	dropped, err := New(Config{Keys: b.ring, Store: tamperedStore{b.rawStore, func(r *claim.Record) { r.Completion = r.Completion.Without(claim.StoreFull) }}})
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range []*Store{b.Store, dropped} {
		oneShot := request(k, 1)
		oneShot.Record = c
		found := b.onlyRecord(s.InsertOrGet(t.Context(), []claim.Request{oneShot}))
		if a := claim.Decide(&found, &oneShot, claim.FromTime(b.clock.Now())).Answer; a.Decision != claim.Granted || !a.Recorded {
			t.Errorf("the same result: %+v, want granted and recorded", a)
		}
		oneShot.Record = successWithBody("another")
		found = b.onlyRecord(s.InsertOrGet(t.Context(), []claim.Request{oneShot}))
		if a := claim.Decide(&found, &oneShot, claim.FromTime(b.clock.Now())).Answer; a.Decision != claim.Duplicate || !a.OwnAttempt {
			t.Errorf("a different result: %+v, want a duplicate of the same attempt", a)
		}
	}
	again := completeTransition(&rec, c)
	found := b.onlyRecord(b.Transition(t.Context(), []claim.Transition{again}))
	if reply, more := again.Explain(&found, claim.FromTime(b.clock.Now())); more || reply.Status != claim.OK {
		t.Errorf("resent completion = %+v, want OK", reply)
	}
	if f := b.get(dropped, k); f.Record.Completion.Omitted != claim.StoreFull || f.Record.Completion.Sum != c.Sum || f.Record.Completion.Body != nil {
		t.Errorf("completion = %+v, want StoreFull with a digest and no body", f.Record.Completion)
	}
}

func TestListDecryptsTheDigestOnlyWithKeys(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	c := successWithBody("a result")
	b.claimAndComplete(b.Store, key(1, "own", "a"), c)
	list := func(s *Store) *claim.Completion {
		page, err := s.List(t.Context(), storage.List{Tenant: 1, Limit: 10})
		if err != nil || len(page.Records) != 1 {
			t.Fatalf("List = %v, %+v; want one record", err, page)
		}
		return page.Records[0].Completion
	}
	if got := list(b.Store); !got.Same(c) || got.Omitted != claim.NotOmitted {
		t.Errorf("completion = %+v, want the original digest", got)
	}
	if got := list(b.storeWithKeys(noKeys{})); got.ContentType != "text/plain" || got.Sum != [32]byte{} || got.Omitted != claim.Unreadable {
		t.Errorf("completion without keys = %+v, want unreadable with no digest", got)
	}
}

// The plaintext run is the control: it shows that the search finds such bytes.
func TestStoreFilesContainNoPlaintextResultOrDigest(t *testing.T) {
	t.Parallel()
	for _, plain := range []bool{false, true} {
		t.Run(fmt.Sprint("plain=", plain), func(t *testing.T) {
			t.Parallel()
			b := newFixture(t)
			fs := vfs.NewMem()
			driver := openPebble(t, fs, b.clock.Now, claim.SweepGrace)
			ring, err := NewRing(RingConfig{Registry: driver.Registry(), KEKs: []KEK{b.kms}, Clock: b.clock.Now})
			if err != nil {
				t.Fatal(err)
			}
			b.reg = driver.Registry()
			b.apply(createTenantOne())
			s, err := New(Config{Store: driver, Keys: ring, WritePlain: plain})
			if err != nil {
				t.Fatal(err)
			}
			canaries := writeCanaries(b, s)
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			files := readAllFiles(t, fs, "store")
			for name, canary := range canaries {
				if bytes.Contains(files, canary) != plain {
					t.Errorf("%s is in the files = %v, want %v", name, !plain, plain)
				}
			}
			if !bytes.Contains(files, []byte("canary-event")) {
				t.Error("the event IDs are missing too, so the test read the wrong files")
			}
		})
	}
}

// writeCanaries completes events with small, large and random results, and
// returns what must not be found.
func writeCanaries(b *fixture, s *Store) map[string][]byte {
	b.t.Helper()
	random := rand.New(rand.NewPCG(7, 7))
	canaries := map[string][]byte{}
	for i, size := range []int{20, 600, 5000, 100_000} {
		body := []byte(fmt.Sprintf("canary-body-%d-", i))
		for len(body) < size {
			body = append(body, byte(random.Uint32()))
		}
		c := claim.Completion{Outcome: claim.Succeeded, Body: body}.Summed()
		b.claimAndComplete(s, key(1, "own", fmt.Sprint("canary-event-", i)), &c)
		canaries[fmt.Sprint("body ", i)] = body[:15]
		canaries[fmt.Sprint("digest ", i)] = c.Sum[:]
	}
	for name, c := range completionsWithAToken() {
		b.claimAndComplete(s, key(1, "own", name), c)
	}
	canaries["metadata"] = []byte(tokenEntry.Value)
	return canaries
}

// readAllFiles returns all bytes under a directory.
func readAllFiles(t *testing.T, fs vfs.FS, dir string) (all []byte) {
	t.Helper()
	names, err := fs.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		path := fs.PathJoin(dir, name)
		info, err := fs.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if info.IsDir() {
			all = append(all, readAllFiles(t, fs, path)...)
			continue
		}
		f, err := fs.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		data := make([]byte, info.Size())
		if _, err := f.ReadAt(data, 0); err != nil && info.Size() > 0 {
			t.Fatal(err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
		all = append(all, data...)
	}
	return all
}

func TestConstructorsReportEveryInvalidField(t *testing.T) {
	t.Parallel()
	if _, err := New(Config{}); err == nil || !strings.Contains(err.Error(), "Store") || !strings.Contains(err.Error(), "Keys") {
		t.Errorf("err = %v, want it to name Store and Keys", err)
	}
	if _, err := New(Config{Store: storagetest.NewModel(time.Now, 0), WritePlain: true, Logger: slog.Default()}); err == nil || !strings.Contains(err.Error(), "Clock") {
		t.Errorf("err = %v, want it to name Clock", err)
	}
	k := newFakeKMS("k")
	_, err := NewRing(RingConfig{CallTimeout: -1, RetryAfter: -1, KEKs: []KEK{k, k}})
	for _, field := range []string{"Registry", "Clock", "CallTimeout", "RetryAfter", "two KEKs"} {
		if err == nil || !strings.Contains(err.Error(), field) {
			t.Errorf("%s is not reported: %v", field, err)
		}
	}
	if _, err := NewRing(RingConfig{}); err == nil || !strings.Contains(err.Error(), "at least one") {
		t.Errorf("err = %v, want it to require at least one KEK", err)
	}
}
