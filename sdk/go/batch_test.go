package warifu

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// blockBatchClaims makes the fake block every BatchClaim until unblock is called.
func blockBatchClaims(f *fakeServer) (unblock func()) {
	gate := make(chan struct{})
	f.beforeRPC = func(_ context.Context, rpc string) error {
		if rpc == "BatchClaim" {
			<-gate
		}
		return nil
	}
	return sync.OnceFunc(func() { close(gate) })
}

func TestConcurrentClaimsShareBatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const callers = 500
		c, f := newClientAndFake(t)
		unblock := blockBatchClaims(f)
		claims, errs := make([]Claim, callers), make([]error, callers)
		var wg sync.WaitGroup
		for i := range callers {
			wg.Go(func() { claims[i], errs[i] = c.Claim(t.Context(), event(strconv.Itoa(i))) })
		}
		synctest.Wait()
		unblock()
		wg.Wait()
		fences := map[int64]bool{}
		for i := range callers {
			if errs[i] != nil || claims[i].Decision != Granted || claims[i].Grant.EventID != strconv.Itoa(i) {
				t.Fatalf("caller %d: Claim = %+v, %v; want a grant of its own event", i, claims[i], errs[i])
			}
			fences[claims[i].Grant.Fence] = true
		}
		if len(fences) != callers {
			t.Errorf("%d different fences, want %d", len(fences), callers)
		}
		// Each sender goroutine sent the first calls at once. The rest queued up and were batched.
		if got := f.rpcCount("BatchClaim"); got > 2*sendersDefault {
			t.Errorf("%d calls took %d requests, want at most %d", callers, got, 2*sendersDefault)
		}
	})
}

func TestSingleClaimIsSentWithoutDelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClientAndFake(t)
		start := time.Now()
		if _, err := c.Claim(t.Context(), event("e")); err != nil {
			t.Fatal(err)
		}
		if d := time.Since(start); d != 0 {
			t.Errorf("Claim took %s of virtual time, want 0", d)
		}
	})
}

// A few queued calls wait for more to join their batch, but for at most 20 ms.
func TestShortQueueWaitsBrieflyForAStuckRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		first, stuck := make(chan struct{}), make(chan struct{})
		var requests atomic.Int64
		f.beforeRPC = func(context.Context, string) error {
			switch requests.Add(1) {
			case 1, 2:
				<-first
			case 3:
				<-stuck
			}
			return nil
		}
		// Two calls occupy the senders, so that the next five share the stuck request.
		var wg sync.WaitGroup
		for i := range 7 {
			wg.Go(func() { _, _ = c.Claim(t.Context(), event(strconv.Itoa(i))) })
			synctest.Wait()
		}
		close(first)
		synctest.Wait()
		time.Sleep(time.Second)

		const holdMax = 20 * time.Millisecond // see Batching
		start := time.Now()
		if _, err := c.Claim(t.Context(), event("late")); err != nil || time.Since(start) != holdMax {
			t.Errorf("waited %v, want %v; error %v", time.Since(start), holdMax, err)
		}
		close(stuck)
		wg.Wait()
	})
}

// A call that arrives just as the only sender goroutine exits must still be sent. Otherwise the
// test hangs.
func TestCallThatRacesWithAnExitingSenderIsSent(t *testing.T) {
	t.Parallel()
	c, _ := newClientAndFake(t, WithBatching(Batching{Senders: 1}))
	var wg sync.WaitGroup
	for w := range 8 {
		wg.Go(func() {
			for i := range 200 {
				if _, err := c.Claim(t.Context(), event(fmt.Sprintf("%d-%d", w, i))); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
}

func TestRecycledClaimRequestKeepsNothingOfTheLast(t *testing.T) {
	t.Parallel()
	var used, fresh claimItem
	full := eventWithDigest("first", "content")
	full.Time = time.Unix(1, 0)
	s := newClaimSettings([]ClaimOption{WithLease(time.Hour), WithWait(time.Second)})
	used.fill(&full, &s, (&Completion{}).message(false))
	used.reset()
	plain, bare := event("second"), newClaimSettings(nil)
	used.fill(&plain, &bare, nil)
	fresh.fill(&plain, &bare, nil)
	if !proto.Equal(&used.request, &fresh.request) {
		t.Errorf("recycled request = %v, want %v", &used.request, &fresh.request)
	}
}

func TestRecycledCompletionKeepsNothingOfTheLast(t *testing.T) {
	t.Parallel()
	g := &Grant{Consumer: "billing", EventID: "e", Fence: 1}
	for name, c := range map[string]struct {
		body string
		omit bool
	}{"shorter": {body: "b"}, "empty": {}, "omitted": {body: "b", omit: true}} {
		var used, fresh completeItem
		first := []byte("first result")
		used.fill(g, &preparedCompletion{Completion: Completion{Body: first, ContentType: "text/plain"}}, false)
		if &used.completion.GetResult()[0] == &first[0] {
			t.Errorf("%s: the buffer to be recycled is the handler's memory", name)
		}
		used.reset()
		next := &preparedCompletion{Completion: Completion{Body: []byte(c.body)}}
		used.fill(g, next, c.omit)
		fresh.fill(g, next, c.omit)
		if !proto.Equal(&used.request, &fresh.request) {
			t.Errorf("%s: %v, want %v", name, &used.request, &fresh.request)
		}
		if string(first) != "first result" {
			t.Errorf("%s: the handler's memory was overwritten: %q", name, first)
		}
	}
}

func TestInvalidItemFailsOnlyItsOwnCaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t, WithBatching(Batching{Senders: 1}))
		f.failItem = func(id string) *warifuv1.ItemError {
			if id != "bad" {
				return nil
			}
			return &warifuv1.ItemError{Code: "invalid_argument", Message: "no good", Info: &warifuv1.ErrorInfo{
				Reason: warifuv1.Reason_REASON_INVALID_FIELD, Field: "items[1].event_id", Limit: "1-512 bytes", RequestId: "r", NotApplied: true,
			}}
		}
		unblock := blockBatchClaims(f)
		ids := []string{"first", "a", "bad", "b"}
		errs := make([]error, len(ids))
		var wg sync.WaitGroup
		for i, id := range ids {
			wg.Go(func() { _, errs[i] = c.Claim(t.Context(), event(id)) })
			synctest.Wait() // the first is sent alone, and the others share a batch
		}
		unblock()
		wg.Wait()
		for i, id := range ids {
			if (errs[i] != nil) != (id == "bad") {
				t.Errorf("%s: Claim = %v, want an error only for the bad item", id, errs[i])
			}
		}
		e, ok := errors.AsType[*Error](errs[2])
		if !ok || !errors.Is(e, ErrInvalid) || errors.Is(e, ErrOutcomeUnknown) ||
			e.Field != "items[1].event_id" || e.Limit != "1-512 bytes" || e.RequestID != "r" || e.Op != "claim" {
			t.Errorf("error of the bad item = %#v, want ErrInvalid with the server's field, limit and request ID", e)
		}
		if got := f.attemptIDs("bad"); len(got) != 1 {
			t.Errorf("the rejected item was sent %d times, want once", len(got))
		}
	})
}

func TestBatchesAreLimitedByItemCountAndSize(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name      string
		callers   int
		bodyBytes int
		itemsMax  int
		want      int // the largest batch
	}{
		{"by items", 50, 0, 10, 10},
		{"by bytes", 50, 100 << 10, 500, 10}, // about ten bodies of 100 KiB fill a request of 1 MiB
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t, WithBatching(Batching{Senders: 1, ItemsMax: tt.itemsMax}))
				unblock := blockBatchClaims(f)
				done := Completion{Body: make([]byte, tt.bodyBytes)}
				var wg sync.WaitGroup
				for i := range tt.callers {
					wg.Go(func() {
						if _, err := c.Record(t.Context(), event(strconv.Itoa(i)), done); err != nil {
							t.Error(err)
						}
					})
				}
				synctest.Wait()
				unblock()
				wg.Wait()
				largest, sum := 0, 0
				for _, n := range f.mu.batchSizes {
					largest, sum = max(largest, n), sum+n
				}
				if largest != tt.want && largest != tt.want-1 || sum != tt.callers {
					t.Errorf("batch sizes %v: the largest is %d, want %d or one fewer; the total is %d, want one item for each caller", f.mu.batchSizes, largest, tt.want, sum)
				}
			})
		})
	}
}

func TestSizeEstimatesAreNeverBelowTheEncodedSize(t *testing.T) {
	t.Parallel()
	var item claimItem
	e := Event{
		Consumer: strings.Repeat("c", 128), ID: strings.Repeat("e", 512), Time: time.Unix(1<<33, 999999999),
		Digests: make([]Digest, 8),
	}
	for i := range e.Digests {
		e.Digests[i] = Digest{Scheme: strings.Repeat("s", 64), Value: make([]byte, 64)}
	}
	done := Completion{Body: make([]byte, 1000), ContentType: strings.Repeat("t", 255), Metadata: map[string]string{"a": "b", "c": ""}}
	s := newClaimSettings([]ClaimOption{WithLease(time.Hour + 1), WithWait(time.Second + 1)})
	s.worker, s.traceID = strings.Repeat("w", 128), strings.Repeat("1", 32)
	item.fill(&Event{}, &s, nil)
	// The 8 bytes cover an item's tag and length in its batch.
	if got, est := proto.Size(&item.request)+8, sizeOfClaim(&Event{}, &s, nil); got > est {
		t.Errorf("claim without digests: %d bytes, estimated %d", got, est)
	}
	item.fill(&e, &s, done.message(false))
	if got, est := proto.Size(&item.request)+8, sizeOfClaim(&e, &s, item.request.GetRecord()); got > est {
		t.Errorf("claim: %d bytes, estimated %d", got, est)
	}
	g := Grant{Consumer: e.Consumer, EventID: e.ID, AttemptID: s.attemptID, Fence: 1 << 62}
	r := &warifuv1.CompleteRequest{Consumer: g.Consumer, EventId: g.EventID, AttemptId: g.AttemptID, Fence: g.Fence, Completion: done.message(true)}
	if got, est := proto.Size(r)+8, sizeOfGrant(&g)+sizeOfCompletion(r.GetCompletion()); got > est {
		t.Errorf("complete: %d bytes, estimated %d", got, est)
	}
}

// If the claim was already sent, the client releases the grant that arrives later. It keeps the
// grant if the caller chose the attempt ID, because the caller may claim again with that ID.
func TestCanceledClaimReturnsWithoutWaitingForTheServer(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name       string
		sent       bool
		callerID   bool
		notApplied bool
		state      warifuv1.State // the event's final state
	}{
		{name: "queued", notApplied: true, state: warifuv1.State_STATE_ABSENT},
		{name: "sent", sent: true, state: warifuv1.State_STATE_RELEASED},
		{name: "sent with the caller's attempt ID", sent: true, callerID: true, state: warifuv1.State_STATE_IN_PROGRESS},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, testCanceledClaim(tt.sent, tt.callerID, tt.notApplied, tt.state))
		})
	}
}

func testCanceledClaim(sent, callerID, notApplied bool, state warifuv1.State) func(*testing.T) {
	return func(t *testing.T) {
		c, f := newClientAndFake(t, WithBatching(Batching{Senders: 1}))
		unblock := blockBatchClaims(f)
		var wg sync.WaitGroup
		defer wg.Wait()
		if !sent { // keep the only sender busy
			wg.Go(func() {
				if _, err := c.Claim(t.Context(), event("other")); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		ctx, cancel := context.WithCancel(t.Context())
		var opts []ClaimOption
		if callerID {
			opts = append(opts, WithAttemptID("7d444840-9dc0-4bdf-8b72-1f0a3b6f1d11"))
		}
		result := make(chan error, 1)
		go func() {
			_, err := c.Claim(ctx, event("e"), opts...)
			result <- err
		}()
		synctest.Wait()
		cancel()
		err := <-result // the server is still blocked
		e, ok := errors.AsType[*Error](err)
		if !ok || !errors.Is(err, context.Canceled) || errors.Is(err, ErrUnavailable) {
			t.Errorf("Claim = %v, want an *Error for context.Canceled that is not ErrUnavailable", err)
		} else if e.NotApplied != notApplied || errors.Is(err, ErrOutcomeUnknown) == notApplied {
			t.Errorf("NotApplied = %v, want %v, and an unknown outcome otherwise: %v", e.NotApplied, notApplied, err)
		}
		unblock()
		wg.Wait()
		synctest.Wait()
		if got := f.record("e").stateOf(); got != state {
			t.Errorf("the event is %s, want %s", got, state)
		}
	}
}

func TestFullQueueReturnsErrOverloaded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t, WithBatching(Batching{Senders: 1}), WithRetry(RetryPolicy{Tries: 1}))
		unblock := blockBatchClaims(f)
		defer unblock()
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		wg.Go(func() { _, _ = c.Claim(ctx, event("first")) })
		synctest.Wait()
		for range 1 << 16 { // the queue's capacity; a call stays queued after it times out
			brief, stop := context.WithTimeout(ctx, time.Nanosecond)
			_, err := c.Claim(brief, event("queued"))
			stop()
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("the queue is full too early: %v", err)
			}
		}
		_, err := c.Claim(ctx, event("one too many"))
		if !errors.Is(err, ErrOverloaded) || errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("Claim on a full queue = %v, want ErrOverloaded with a known outcome", err)
		}
	})
}

// Invalid UTF-8 or an oversized item would make the whole batch fail, so the client rejects it.
func TestUnsendableInputIsRejectedBeforeAnyRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		bad := "\xff"
		big := Completion{Metadata: map[string]string{"k": strings.Repeat("x", 1<<20)}}
		for i, err := range []error{
			errOf(c.Claim(t.Context(), event(bad))),
			errOf(c.Claim(t.Context(), Event{Consumer: bad, ID: "e"})),
			errOf(c.Claim(t.Context(), event("e"), WithAttemptID(bad))),
			errOf(c.Claim(t.Context(), Event{Consumer: "c", ID: "e", Digests: []Digest{{Scheme: bad}}})),
			errOf(c.Record(t.Context(), event("e"), Completion{ContentType: bad})),
			errOf(c.Record(t.Context(), event("e"), Completion{Metadata: map[string]string{"a": bad}})),
			errOf(c.Record(t.Context(), event("e"), big)),
			c.Complete(t.Context(), Grant{EventID: bad}, Completion{}),
			c.Complete(t.Context(), Grant{}, Completion{Metadata: map[string]string{bad: ""}}),
			errOf(c.Extend(t.Context(), Grant{Consumer: bad}, 0)),
			c.Release(t.Context(), Grant{AttemptID: bad}),
			errOf(c.Lookup(t.Context(), "c", bad)),
		} {
			e, ok := errors.AsType[*Error](err)
			if !ok || !errors.Is(err, ErrInvalid) || !e.NotApplied || e.Limit == "" {
				t.Errorf("call %d = %v, want ErrInvalid, not applied, with the limit named", i, err)
			}
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.mu.rpcs, "GetPolicy") // policy fetches run in the background
		if len(f.mu.rpcs) != 0 {
			t.Errorf("RPCs = %v, want none", f.mu.rpcs)
		}
	})
}

func errOf[T any](_ T, err error) error { return err }

func TestReplyWithTheWrongItemCountIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		f.editReply = func(m proto.Message) {
			if r, ok := m.(*warifuv1.BatchClaimResponse); ok {
				r.Results = append(r.Results, r.GetResults()[0])
			}
		}
		_, err := c.Claim(t.Context(), event("e"))
		if !errors.Is(err, ErrReply) || !errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("Claim = %v, want ErrReply with an unknown outcome", err)
		}
	})
}

func TestTenThousandCallersRunOneEventOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const callers = 10_000
		c, _ := newClientAndFake(t)
		var (
			wg sync.WaitGroup
			mu sync.Mutex
		)
		ran, got := 0, map[string]int{}
		for range callers {
			wg.Go(func() {
				r, err := c.Do(t.Context(), event("hot"), func(context.Context, Grant) (Completion, error) {
					mu.Lock()
					defer mu.Unlock()
					ran++
					return Completion{Body: []byte("done")}, nil
				})
				mu.Lock()
				defer mu.Unlock()
				switch {
				case err == nil && string(r.Body) == "done" && r.Accepted && r.Applied != r.Replayed:
					got[fmt.Sprintf("applied %v", r.Applied)]++
				case errors.Is(err, ErrInProgress):
					got["in progress"]++
				default:
					t.Errorf("Do = %+v, %v; want it applied, replayed or ErrInProgress", r, err)
				}
			})
		}
		wg.Wait()
		if ran != 1 || got["applied true"] != 1 {
			t.Errorf("the handler ran %d times with outcomes %v, want one run, applied once", ran, got)
		}
	})
}
