package warifu

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// simulateServerWait delays each single Claim by wait, and sets its grant's Waited field to reported.
func simulateServerWait(f *fakeServer, wait time.Duration, reported *durationpb.Duration) {
	f.beforeRPC = func(_ context.Context, rpc string) error {
		if rpc == "Claim" {
			time.Sleep(wait)
		}
		return nil
	}
	f.editReply = func(m proto.Message) {
		if r, ok := m.(*warifuv1.ClaimResponse); ok {
			r.Grant.Waited = reported
		}
	}
}

func TestLeaseStartsAtTheGrantNotAtTheStartOfTheWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		const wait, lease = 1500 * time.Millisecond, time.Second
		simulateServerWait(f, wait, durationpb.New(wait))
		r, err := c.Do(t.Context(), event("e"), func(_ context.Context, g Grant) (Completion, error) {
			if left := time.Until(g.LeaseUntil); left != lease {
				t.Errorf("%s is left of a lease of %s, want all of it", left, lease)
			}
			return Completion{}, nil
		}, WithLease(lease), WithWait(20*time.Second))
		if err != nil || !r.Applied {
			t.Errorf("Do = %+v, %v; want it applied", r, err)
		}
	})
}

// The client counts a lease from the send plus the reported wait, which must lie between the send
// and the response.
func TestReportedWaitIsClampedToTheRoundTrip(t *testing.T) {
	t.Parallel()
	const wait, lease = 2 * time.Second, time.Minute
	for name, tt := range map[string]struct {
		reported *durationpb.Duration
		want     time.Duration // the start of the lease, after the send
	}{
		"not reported": {nil, 0},
		"all":          {durationpb.New(wait), wait},
		"less":         {durationpb.New(time.Second), time.Second},
		"more":         {durationpb.New(wait + 1), wait},
		"absurd":       {&durationpb.Duration{Seconds: 1 << 60}, wait},
		"negative":     {durationpb.New(-time.Hour), 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				simulateServerWait(f, wait, tt.reported)
				sent := time.Now()
				got, err := c.Claim(t.Context(), event("e"), WithLease(lease), WithWait(20*time.Second))
				if leaseStart := got.Grant.LeaseUntil.Add(-lease).Sub(sent); err != nil || leaseStart != tt.want {
					t.Errorf("the lease began %s after the send, want %s: %v", leaseStart, tt.want, err)
				}
			})
		})
	}
}

// A waiting claim is sent alone. If it may have been granted but its caller gets no response, the
// client abandons the attempt.
func TestWaitingClaimsUndeliveredGrantIsReleased(t *testing.T) {
	t.Parallel()
	own := WithAttemptID("7d444840-9dc0-4bdf-8b72-1f0a3b6f1d11")
	for _, tt := range []struct {
		name   string
		lost   error // replaces the response; with nil, the caller cancels
		opts   []ClaimOption
		record bool           // calls Record, which claims and completes at once
		state  warifuv1.State // the event's final state
	}{
		{name: "the caller canceled", state: warifuv1.State_STATE_RELEASED},
		{name: "the response was lost", lost: connect.NewError(connect.CodeUnavailable, "reset by peer"), state: warifuv1.State_STATE_RELEASED},
		{name: "reported as not applied", lost: storeUnavailableError(t, true), state: warifuv1.State_STATE_IN_PROGRESS},
		{name: "the caller's attempt ID", opts: []ClaimOption{own}, state: warifuv1.State_STATE_IN_PROGRESS},
		{name: "recorded", record: true, state: warifuv1.State_STATE_COMPLETED},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				f.afterRPC = func(rpc string) error {
					switch {
					case rpc != "Claim":
						return nil
					case tt.lost == nil:
						cancel()
						return ctx.Err()
					}
					return tt.lost
				}
				opts := append([]ClaimOption{WithWait(time.Second)}, tt.opts...)
				var err error
				if tt.record {
					_, err = c.Record(ctx, event("e"), Completion{}, opts...)
				} else {
					_, err = c.Claim(ctx, event("e"), opts...)
				}
				if tt.lost == nil != errors.Is(err, context.Canceled) || tt.lost != nil != errors.Is(err, ErrUnavailable) {
					t.Errorf("error = %v, want context.Canceled after a cancellation and ErrUnavailable otherwise", err)
				}
				if err := c.Close(); err != nil { // waits for the release
					t.Error(err)
				}
				if got := f.record("e").stateOf(); got != tt.state || f.rpcCount("BatchClaim") != 0 {
					t.Errorf("the event is %s after %d repeated claims, want %s after none", got, f.rpcCount("BatchClaim"), tt.state)
				}
			})
		})
	}
}

func TestTimedOutWaiterDoesNotDisturbTheHolder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		holder, err := c.Claim(t.Context(), event("e"))
		if err != nil {
			t.Fatal(err)
		}
		f.setBeforeRPC(func(ctx context.Context, rpc string) error {
			if rpc == "Claim" {
				<-ctx.Done()
			}
			return ctx.Err()
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.Do(ctx, event("e"), mustNotRun(t), WithWait(20*time.Second)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Do = %v, want DeadlineExceeded", err)
		}
		synctest.Wait()
		if err := c.Complete(t.Context(), holder.Grant, Completion{}); err != nil {
			t.Error(err)
		}
		if f.rpcCount("Release") != 0 || f.record("e").count != 1 {
			t.Errorf("%d releases and %d attempts, want 0 and 1", f.rpcCount("Release"), f.record("e").count)
		}
	})
}

// The client repeats a claim to fetch a result that the batch omitted. If the record has expired
// meanwhile, the response is a grant.
func TestGrantReceivedWhileFetchingAResultRunsTheHandler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		if _, err := c.Record(t.Context(), event("e"), Completion{Body: []byte("large")}); err != nil {
			t.Fatal(err)
		}
		f.editReply = func(m proto.Message) {
			if r, ok := m.(*warifuv1.BatchClaimResponse); ok {
				res := r.GetResults()[0].GetClaim().GetResult()
				res.Result, res.ResultOmitted = nil, warifuv1.ResultOmitted_RESULT_OMITTED_BATCH_BUDGET
				f.mu.Lock()
				defer f.mu.Unlock()
				delete(f.mu.records, "e")
			}
		}
		r, err := c.Do(t.Context(), event("e"), handlerReturning(Completion{Body: []byte("anew")}, nil))
		if err != nil || !r.Applied || !r.Accepted || string(f.record("e").completion.GetResult()) != "anew" {
			t.Errorf("Do = %+v, %v; want the handler's new result applied and stored", r, err)
		}
	})
}
