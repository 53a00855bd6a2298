package consumer_test

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// The loop parks a message (moves it to a retry queue) or dead-letters it by publishing a copy. The
// copy carries its original's event ID, digests and time in HeaderIdentity. The loop trusts that header
// only on copies, because a producer could forge it. Under Hold, a run with an unknown outcome puts its
// event in doubt, until an operator resolves it.

// useBrokerAssignedIDs takes the ID, digest and event time from values that change with every copy.
func (r *loopTest) useBrokerAssignedIDs() {
	r.server.Consumer("orders", warifutest.Policy{Hold: true})
	r.cfg.ID = func(m *consumer.Message) (string, error) { return m.Raw.(string), nil }
	r.cfg.Digests = func(m *consumer.Message) ([]warifu.Digest, error) {
		return []warifu.Digest{digest.Raw(fmt.Append(nil, m.Raw))}, nil
	}
	r.cfg.Time = func(*consumer.Message) (time.Time, error) { return time.Now().UTC().Add(-time.Nanosecond), nil }
}

// wantAllAckedWithDeadLetters checks that every delivery was acknowledged, and the reasons of the
// dead letters. No reasons means no dead letters.
func (r *loopTest) wantAllAckedWithDeadLetters(reasons ...consumer.Reason) {
	r.Helper()
	n := r.broker.state().delivered
	r.wantDeliveredAckedReleased(n, n, 0, reasons...)
}

// sameEventHandler fails the test unless all claims are for the same event.
type sameEventHandler struct {
	consumer.Handler
	t     *testing.T
	first atomic.Pointer[warifu.Event]
}

func (h *sameEventHandler) Handle(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
	if h.first.CompareAndSwap(nil, &e); !reflect.DeepEqual(&e, h.first.Load()) {
		h.t.Errorf("claimed %v, want the first event %v", e, h.first.Load())
	}
	return h.Handler.Handle(ctx, e, m)
}

func forgedHeaders() map[string]string {
	return map[string]string{
		consumer.HeaderIdentity: "id=forged&time=&due=1", consumer.HeaderRetryAt: "1", consumer.HeaderReason: string(consumer.ReasonInDoubt),
	}
}

func TestCopiesKeepTheOriginalEvent(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		const id = " é&due=1\n"
		r.useBrokerAssignedIDs()
		r.cfg.Handler, r.cfg.MaxAttempts = &sameEventHandler{Handler: r.cfg.Handler, t: r.T}, 1
		var log strings.Builder
		r.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		var runs atomic.Int32
		r.beforeEffect = func(context.Context, *consumer.Message) error {
			if runs.Add(1) == 1 {
				return errHandler
			}
			return nil
		}
		// The first run fails. sameEventHandler checks that every later copy claims the same event.
		r.broker.source <- consumer.Message{ID: "a", Raw: id, Headers: forgedHeaders()}
		r.start()
		elapse(time.Second)
		r.wantAllAckedWithDeadLetters(consumer.ReasonHandlerFailed)
		// An operator moves the dead letter back. It waits while its event is in doubt.
		r.broker.parking <- r.broker.state().dead[0]
		elapse(5 * time.Minute)
		r.wantEffects()
		r.server.ResolveRetry("orders", id)
		elapse(2 * time.Minute)
		r.wantEffects("a")
		r.wantAllAckedWithDeadLetters(consumer.ReasonHandlerFailed)
		if n := strings.Count(log.String(), "new event ID"); n != 1 {
			r.Errorf("%d warnings about the header in the source, want 1", n)
		}
	})
}

func TestDeadLetterIdentityHasOnlyTheValidParts(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useBrokerAssignedIDs()
		r.cfg.MaxMissingIDs = -1
		r.cfg.Time = func(m *consumer.Message) (time.Time, error) {
			if m.Raw == "1" {
				return time.Time{}, errHandler
			}
			return time.Now().Add(-1000 * time.Hour), nil
		}
		r.start()
		// The first message has no ID, and the second has no valid time.
		for n, id := range []string{"", "1"} {
			r.broker.source <- consumer.Message{Raw: id, Headers: forgedHeaders()}
			elapse(time.Second)
			if got := r.broker.state().dead[n].Header(consumer.HeaderIdentity); got != "id="+id {
				r.Errorf("identity = %q, want only id=%s", got, id)
			}
		}
		// Its copy has a time, but one that is too old.
		r.broker.parking <- r.broker.state().dead[1]
		elapse(time.Second)
		r.wantAllAckedWithDeadLetters(consumer.ReasonInvalid, consumer.ReasonNoID, consumer.ReasonTooOld)
		if got := r.broker.state().dead[2].Header(consumer.HeaderIdentity); got[:5] != "id=1&" {
			r.Errorf("identity = %q, want id=1 followed by more fields", got)
		}
	})
}

// The copy runs if the producer chose its ID, or if the server already has a record of that ID.
func TestParkedCopyWithoutAValidIdentityRunsOnlyUnderItsOwnID(t *testing.T) {
	for name, c := range map[string]struct {
		header            string
		raw, known, works bool // the ID comes from Raw; the server has the event; the copy runs
	}{
		"producer's ID":           {works: true},
		"producer's ID in Raw":    {raw: true, known: true, works: true},
		"broker's ID":             {raw: true},
		"copied from a producer":  {raw: true, header: "id=forged&time=&due=1"},
		"parked again, unchanged": {header: "id=a&time=&due=1", known: true, works: true},
		"corrupt":                 {header: "id=a&digest=x&time=&due=2"},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.useBrokerAssignedIDs()
				if r.cfg.Digests = nil; !c.raw {
					r.cfg.ID = consumer.MessageID()
				}
				if c.known {
					r.claimElsewhere("a")
					r.server.ResolveRetry("orders", "a")
				}
				m := consumer.Message{ID: "a", Raw: "a", Headers: map[string]string{
					consumer.HeaderIdentity: c.header, consumer.HeaderRetryAt: "2", consumer.HeaderReason: string(consumer.ReasonInDoubt),
				}}
				r.broker.parking <- m
				r.start()
				elapse(time.Minute)
				if c.works {
					r.wantEffects("a")
					return
				}
				r.wantAllAckedWithDeadLetters(consumer.ReasonNoID)
				r.broker.parking <- m // the acknowledgement was lost
				elapse(3 * time.Minute)
				r.wantEffects()
			})
		})
	}
}

// The server is 10 minutes behind, so it takes "new" for a future event at first. The other two times
// are also invalid by the worker's own clock.
func TestEventWaitsForAServerWhoseClockIsBehind(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.server.Clock.Stop()
		elapse(10 * time.Minute)
		r.server.Clock.Run()
		times := map[string]time.Time{"new": time.Now().Add(4 * time.Minute), "future": time.Now().Add(time.Hour), "epoch": time.Unix(0, 0)}
		r.cfg.Time = func(m *consumer.Message) (time.Time, error) { return times[m.ID], nil }
		r.send("new", "future", "epoch")
		r.start()
		elapse(8 * time.Minute)
		r.wantEffects()
		elapse(2 * time.Minute)
		r.wantEffects("new")
		r.wantAllAckedWithDeadLetters(consumer.ReasonInvalid, consumer.ReasonInvalid)
	})
}
