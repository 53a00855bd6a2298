package warifu_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

var errBulk = errors.New("the bulk call failed")

// bulkCaller has a batch handler that acts as the events' IDs say.
type bulkCaller struct {
	*testing.T
	server *warifutest.Server
	client *warifu.Client
	runs   []string // the IDs of each run of the handler
}

func runBulk(t *testing.T, policy warifutest.Policy, test func(*bulkCaller)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := &bulkCaller{T: t, server: warifutest.NewServer(t)}
		b.server.Clock.Run()
		b.server.Consumer("billing", policy)
		b.client = b.server.Client()
		test(b)
	})
}

// eventsOf reads "ID" or "KEY:ID". A trailing "'" changes the content.
func eventsOf(list string) (events []warifu.Event) {
	for word := range strings.FieldsSeq(list) {
		key, id, keyed := strings.Cut(word, ":")
		if !keyed {
			key, id = "", word
		}
		e := event(strings.TrimSuffix(id, "'"))
		e.OrderKey, e.Digests = key, []warifu.Digest{{Scheme: "text", Value: []byte("#" + id)}}
		events = append(events, e)
	}
	return events
}

type declinedError struct{}

func (declinedError) Error() string { return "declined" }

func (b *bulkCaller) handle(_ context.Context, items []warifu.Item) error {
	var ids []string
	for _, item := range items {
		ids = append(ids, item.Event.ID)
	}
	b.runs = append(b.runs, strings.Join(ids, " "))
	for id, err := range map[string]error{
		"poison": warifu.Retryable(errBulk), "refusesAll": warifu.Reject(warifu.Completion{}), "declinesAll": declinedError{},
		"unknown": errBulk, "outage": consumer.Unavailable(errBulk),
	} {
		if slices.Contains(ids, id) {
			return err
		}
	}
	for _, item := range items {
		switch item.Event.ID {
		case "fails":
			item.Fail(warifu.Retryable(errBulk))
		case "rejects":
			item.Fail(warifu.Reject(warifu.Completion{}))
		case "stops":
			return warifu.Retryable(errBulk)
		case "silent":
			item.Fail(nil)
		default:
			item.Complete(warifu.Completion{Body: []byte(item.Event.ID)})
		}
	}
	return nil
}

func describe(r *warifu.BatchResult) string {
	for name, err := range map[string]error{
		"rejected": warifu.ErrRejected, "mismatch": warifu.ErrMismatch, "blocked": warifu.ErrBlocked, "unreported": warifu.ErrUnreported,
		"invalid": warifu.ErrInvalid, "busy": warifu.ErrInProgress, "doubt": warifu.ErrInDoubt,
	} {
		if errors.Is(r.Err, err) && r.Accepted == (name == "rejected") {
			return name
		}
	}
	switch {
	case warifu.IsRetryable(r.Err) && !r.Accepted:
		return "released"
	case r.Err != nil && !r.Accepted:
		return "unknown"
	case r.Err == nil && r.Accepted && r.Applied:
		return "applied"
	case r.Err == nil && r.Accepted && r.Replayed:
		return "replayed"
	}
	return fmt.Sprintf("%+v", *r)
}

func (b *bulkCaller) wantResults(results []warifu.BatchResult, want string) {
	b.Helper()
	var got []string
	for i := range results {
		got = append(got, describe(&results[i]))
	}
	if strings.Join(got, " ") != want {
		b.Fatalf("results = %v, want %s\n%+v", got, want, results)
	}
}

func (b *bulkCaller) deliver(list, want string, runs ...string) []warifu.BatchResult {
	b.Helper()
	b.runs = nil
	results := b.client.DoBatch(b.Context(), eventsOf(list), b.handle, warifu.WithRejections(warifu.Rejection[declinedError]("declined")))
	if b.wantResults(results, want); !slices.Equal(b.runs, runs) {
		b.Fatalf("runs = %q, want %q", b.runs, runs)
	}
	return results
}

func (b *bulkCaller) hold(id string, opts ...warifu.ClaimOption) {
	b.Helper()
	if claim, err := b.server.Client().Claim(b.Context(), eventsOf(id)[0], opts...); err != nil || claim.Decision != warifu.Granted {
		b.Fatalf("claim = %+v, %v", claim, err)
	}
}

func TestDoBatchRunsTheGrantedEventsOnceAndTogether(t *testing.T) {
	runBulk(t, warifutest.Policy{Hold: true}, func(b *bulkCaller) {
		b.deliver("", "")
		b.hold("doubt", warifu.WithLease(time.Second))
		time.Sleep(2 * time.Second)
		b.hold("busy")
		b.deliver("c a c c' busy doubt k:", "applied applied replayed mismatch busy doubt invalid", "c a")
		if r := b.deliver("a' a b", "mismatch replayed applied", "b"); string(r[1].Body) != "a" || string(r[2].Body) != "b" {
			b.Errorf("results = %+v, want each event's own body", r)
		}
	})
}

func TestDoBatchGivesEachEventItsOwnError(t *testing.T) {
	runBulk(t, warifutest.Policy{Hold: true}, func(b *bulkCaller) {
		b.deliver("a fails rejects silent fails silent", "applied released rejected unreported released unreported", "a fails rejects silent")
		b.deliver("a fails rejects silent", "replayed released rejected busy", "fails")
		time.Sleep(time.Minute)
		b.deliver("silent", "doubt")
	})
}

func TestDoBatchSplitsAFailureWithoutEffectUnderTheSameGrants(t *testing.T) {
	for bad, want := range map[string]string{"poison": "released", "refusesAll": "rejected", "declinesAll": "rejected"} {
		t.Run(bad, func(t *testing.T) {
			runBulk(t, warifutest.Policy{}, func(b *bulkCaller) {
				b.deliver("a b c "+bad+" d", "applied applied applied "+want+" applied", "a b c "+bad+" d", "a b c", bad+" d", bad, "d")
				for _, id := range []string{"a", "d", bad} {
					if record := b.server.Lookup("billing", id); record.Attempt != 1 {
						b.Errorf("%s has had %d attempts, want 1", id, record.Attempt)
					}
				}
			})
		})
	}
}

func TestDoBatchNeverRerunsACompletedItem(t *testing.T) {
	runBulk(t, warifutest.Policy{}, func(b *bulkCaller) {
		b.deliver("a b stops c", "applied applied released applied", "a b stops c", "stops", "c")
	})
}

func TestDoBatchSplitsNeitherAnUnknownOutcomeNorAnOutage(t *testing.T) {
	runBulk(t, warifutest.Policy{Hold: true}, func(b *bulkCaller) {
		b.deliver("a unknown", "unknown unknown", "a unknown")
		b.deliver("b outage", "released released", "b outage")
		time.Sleep(time.Minute)
		b.deliver("a unknown b", "doubt doubt applied", "b")
	})
}

func TestDoBatchKeepsTheOrderOfEachKey(t *testing.T) {
	runBulk(t, warifutest.Policy{}, func(b *bulkCaller) {
		b.hold("busy")
		b.deliver("k:a k:fails j:b k:c j:rejects d j:e k:f i:busy i:g h:a' h:h",
			"applied released applied blocked rejected applied applied blocked busy blocked mismatch applied", "a b d", "fails rejects", "e h")
		if record := b.server.Lookup("billing", "c"); record.State != warifu.StateAbsent {
			b.Errorf("a blocked event has the record %+v", record)
		}
	})
}

func TestDoBatchRenewsItsLeasesTogether(t *testing.T) {
	runBulk(t, warifutest.Policy{}, func(b *bulkCaller) {
		var list strings.Builder
		for n := range 1200 {
			fmt.Fprint(&list, n, " ")
		}
		runs := 0
		results := b.client.DoBatch(b.Context(), eventsOf(list.String()), func(ctx context.Context, items []warifu.Item) error {
			runs++
			time.Sleep(45 * time.Second)
			return errors.Join(context.Cause(ctx), b.handle(ctx, items))
		})
		b.wantResults(results, strings.TrimSpace(strings.Repeat("applied ", 1200)))
		if requests := b.server.Requests(warifutest.CallExtend); runs != 1 || requests == 0 || requests > 1200 {
			b.Errorf("%d runs and %d requests for four renewals of each lease", runs, requests)
		}
	})
}

func TestOneLostLeaseDoesNotCancelTheBatch(t *testing.T) {
	runBulk(t, warifutest.Policy{}, func(b *bulkCaller) {
		b.wantResults(b.client.DoBatch(b.Context(), eventsOf("a b"), func(ctx context.Context, items []warifu.Item) error {
			b.server.ResolveRetry("billing", "a")
			time.Sleep(15 * time.Second)
			if !errors.Is(items[0].Err(), warifu.ErrLeaseLost) || items[1].Err() != nil || ctx.Err() != nil {
				b.Errorf("errors = %v, %v and %v; want only the first lease lost", items[0].Err(), items[1].Err(), ctx.Err())
			}
			b.server.ResolveRetry("billing", "b")
			<-ctx.Done()
			if !errors.Is(context.Cause(ctx), warifu.ErrLeaseLost) {
				b.Errorf("cause = %v, want ErrLeaseLost", context.Cause(ctx))
			}
			return ctx.Err()
		}), "unknown unknown")
	})
}

func TestCancelledBatchRejectsNothingAndReleasesWhatDidNotRun(t *testing.T) {
	runBulk(t, warifutest.Policy{Hold: true}, func(b *bulkCaller) {
		ctx, cancel := context.WithCancel(b.Context())
		b.wantResults(b.client.DoBatch(ctx, eventsOf("a b c"), func(_ context.Context, items []warifu.Item) error {
			items[0].Complete(warifu.Completion{})
			cancel()
			return warifu.Reject(warifu.Completion{})
		}), "applied released released")
		b.deliver("a b c", "replayed applied applied", "b c")
	})
}

func TestPanicInABatchKeepsItsReportsAndReleasesWhatDidNotRun(t *testing.T) {
	runBulk(t, warifutest.Policy{Hold: true}, func(b *bulkCaller) {
		defer func() {
			if recover() == nil {
				b.Error("the panic did not reach the caller")
			}
			b.deliver("a b c d", "replayed busy applied applied", "c d")
		}()
		b.client.DoBatch(b.Context(), eventsOf("a b c d"), func(_ context.Context, items []warifu.Item) error {
			if len(items) == 4 {
				return warifu.Retryable(errBulk)
			}
			items[0].Complete(warifu.Completion{})
			panic(errBulk)
		})
	})
}

func TestSlowLookupDoesNotHoldUpTheBatch(t *testing.T) {
	runBulk(t, warifutest.Policy{Hold: true}, func(b *bulkCaller) {
		b.hold("doubt", warifu.WithLease(time.Second))
		time.Sleep(2 * time.Second)
		b.wantResults(b.client.DoBatch(b.Context(), eventsOf("doubt a b"), b.handle, warifu.WithRecovery(0, func(context.Context, warifu.Doubt) (warifu.Completion, bool, error) {
			time.Sleep(time.Minute)
			return warifu.Completion{}, false, nil
		})), "applied applied applied")
		if want := []string{"a b", "doubt"}; !slices.Equal(b.runs, want) {
			b.Errorf("runs = %q, want %q", b.runs, want)
		}
	})
}

func TestDoBatchFailsOpenOrClosedAsItsConsumerDoes(t *testing.T) {
	for _, open := range []bool{false, true} {
		t.Run(fmt.Sprint(open), func(t *testing.T) {
			runBulk(t, warifutest.Policy{FailOpen: open}, func(b *bulkCaller) {
				b.deliver("first", "applied", "first")
				time.Sleep(time.Second) // the client fetches the policy
				b.server.StoreOutage()
				if open {
					b.deliver("a b a", "applied applied replayed", "a b")
				} else {
					b.deliver("a b a", "unknown unknown unknown")
				}
			})
		})
	}
}

func TestDoBatchRefusesOptionsThatFitOnlyOneEvent(t *testing.T) {
	runBulk(t, warifutest.Policy{}, func(b *bulkCaller) {
		for _, opt := range []warifu.ClaimOption{warifu.WithWait(time.Second), warifu.WithAttemptID("0b0e3c7e-8d53-4f6b-9c53-0a8d6a1f2c11")} {
			b.wantResults(b.client.DoBatch(b.Context(), eventsOf("a b"), b.handle, opt), "invalid invalid")
		}
		b.wantResults(b.client.DoBatch(b.Context(), eventsOf("a"), nil), "invalid")
	})
}
