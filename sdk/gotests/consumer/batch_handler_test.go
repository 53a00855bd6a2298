package consumer_test

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// batchTest is a loopTest with a batch handler, whose call has the effect of all items or of none.
type batchTest struct {
	*loopTest
	// call runs before the effect. It may fail some items, which then have none, or return an error for all.
	call func(ctx context.Context, items []consumer.Item) (skipped []string, err error)
	runs [][]string
}

func (r *batchTest) handleBatch(ctx context.Context, items []consumer.Item, write func(id string) error) error {
	var ids, skipped []string
	for _, item := range items {
		ids = append(ids, item.Message.ID)
	}
	r.mu.Lock()
	r.runs = append(r.runs, ids)
	r.mu.Unlock()
	if r.call != nil {
		var err error
		if skipped, err = r.call(ctx, items); err != nil {
			return err
		}
	}
	for _, item := range items {
		if slices.Contains(skipped, item.Message.ID) {
			continue
		}
		if err := write(item.Message.ID); err != nil {
			return err
		}
		item.Complete(warifu.Completion{})
	}
	return nil
}

func runServiceBatchTest(t *testing.T, test func(*batchTest)) {
	t.Helper()
	runLoopTest(t, func(l *loopTest) {
		r := &batchTest{loopTest: l}
		r.cfg.Handler = consumer.ServiceBatch(r.client, func(ctx context.Context, items []consumer.Item) error {
			return r.handleBatch(ctx, items, func(id string) error {
				_, err := r.handle(ctx, &consumer.Message{ID: id}, warifu.Grant{})
				return err
			})
		})
		test(r)
	})
}

func runInboxBatchTest(t *testing.T, test func(*batchTest)) {
	t.Helper()
	runLoopTest(t, func(l *loopTest) {
		r := &batchTest{loopTest: l}
		r.inbox = newTestInbox(r.T)
		if _, err := r.inbox.pool.Exec("CREATE TABLE effects (id TEXT)"); err != nil {
			r.Fatal(err)
		}
		r.cfg.Handler = consumer.InboxBatch(r.inbox.Inbox, r.inbox.db, func(ctx context.Context, items []consumer.Item, tx *sql.Conn) error {
			return r.handleBatch(ctx, items, func(id string) error {
				_, err := tx.ExecContext(ctx, "INSERT INTO effects VALUES (?)", id)
				return err
			})
		})
		test(r)
	})
}

func runWithEachBatchHandler(t *testing.T, test func(*batchTest)) {
	t.Helper()
	t.Parallel()
	t.Run("service", func(t *testing.T) { runServiceBatchTest(t, test) })
	t.Run("inbox", func(t *testing.T) { runInboxBatchTest(t, test) })
}

// committed returns the effects in their order.
func (r *batchTest) committed() []string {
	r.Helper()
	if r.inbox == nil {
		return r.effectsInOrder()
	}
	var ids string
	if err := r.inbox.pool.QueryRow("SELECT coalesce(group_concat(id, ' ' ORDER BY rowid), '') FROM effects").Scan(&ids); err != nil {
		r.Fatal(err)
	}
	return strings.Fields(ids)
}

func (r *batchTest) wantCommitted(want ...string) {
	r.Helper()
	if got := slices.Sorted(slices.Values(r.committed())); !slices.Equal(got, want) {
		r.Fatalf("effects = %v, want %v", got, want)
	}
}

func (r *batchTest) wantRunSizes(want ...int) {
	r.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	var sizes []int
	for _, run := range r.runs {
		sizes = append(sizes, len(run))
	}
	if !slices.Equal(sizes, want) {
		r.Fatalf("the runs have the sizes %v, want %v", sizes, want)
	}
}

func hasID(items []consumer.Item, id string) bool {
	return slices.ContainsFunc(items, func(item consumer.Item) bool { return item.Message.ID == id })
}

// failBatchesWith fails every run that has this message.
func (r *batchTest) failBatchesWith(id string, err error) {
	r.call = func(_ context.Context, items []consumer.Item) ([]string, error) {
		if hasID(items, id) {
			return nil, err
		}
		return nil, nil
	}
}

func TestBatchStartsWhenItIsFullOrHasWaited(t *testing.T) {
	runWithEachBatchHandler(t, func(r *batchTest) {
		r.cfg.BatchSize, r.cfg.BatchWait = 10, time.Second
		r.send(numberedIDs("a", 23)...)
		r.start()
		elapse(900 * time.Millisecond)
		r.wantRunSizes(10, 10)
		elapse(200 * time.Millisecond)
		r.wantRunSizes(10, 10, 3)
		r.send("a0001", "b", "b")
		elapse(5 * time.Second)
		r.wantRunSizes(10, 10, 3, 1)
		r.wantCommitted(append(numberedIDs("a", 23), "b")...)
		r.wantDeliveredAckedReleased(26, 26, 0)
	})
}

func TestWorkerHoldsNoMoreThanItsBatches(t *testing.T) {
	runServiceBatchTest(t, func(r *batchTest) {
		r.call = func(context.Context, []consumer.Item) ([]string, error) {
			time.Sleep(10 * time.Second)
			return nil, nil
		}
		r.send(numberedIDs("a", 1200)...)
		r.start()
		elapse(5 * time.Second)
		r.wantRunSizes(500, 500)
		r.wantDeliveredAckedReleased(1000, 0, 0)
	})
}

func TestPoisonMessageCostsItsNeighboursNoAttempt(t *testing.T) {
	runWithEachBatchHandler(t, func(r *batchTest) {
		r.cfg.MaxAttempts = 3
		r.failBatchesWith("poison", warifu.Retryable(errHandler))
		r.send(slices.Insert(numberedIDs("a", 15), 6, "poison")...)
		r.start()
		elapse(time.Minute)
		r.wantRunSizes(16, 8, 4, 4, 2, 2, 1, 1, 8, 1, 1)
		r.wantCommitted(numberedIDs("a", 15)...)
		r.wantDeliveredAckedReleased(16, 16, 0, consumer.ReasonHandlerFailed)
		if failures := r.consumer.Stats().Failures; failures != 3 {
			r.Errorf("%d failures, want only the poison message's 3", failures)
		}
	})
}

func TestPermanentErrorOfABatchDeadLettersOnlyTheBadMessage(t *testing.T) {
	runWithEachBatchHandler(t, func(r *batchTest) {
		r.failBatchesWith("poison", consumer.Permanent(errHandler))
		r.send("a", "poison", "b")
		r.start()
		elapse(time.Second)
		r.wantCommitted("a", "b")
		r.wantDeliveredAckedReleased(3, 3, 0, consumer.ReasonHandlerFailed)
	})
}

func TestUnreportedMessageIsNotAcknowledged(t *testing.T) {
	runWithEachBatchHandler(t, func(r *batchTest) {
		r.call = func(_ context.Context, items []consumer.Item) ([]string, error) {
			if len(items) == 1 { // the retry
				return nil, nil
			}
			return []string{"b"}, nil
		}
		r.send("a", "b", "c")
		r.start()
		elapse(500 * time.Millisecond)
		r.wantCommitted("a", "c")
		elapse(2 * time.Minute)
		r.wantCommitted("a", "b", "c")
	})
}

func TestUnknownOutcomeOfABatchWaitsForEachLeaseAndThenRunsAlone(t *testing.T) {
	runServiceBatchTest(t, func(r *batchTest) {
		r.cfg.RetryPeriod = 5 * time.Minute
		r.failBatchesWith("poison", errHandler)
		r.send("a", "poison", "b", "c")
		r.start()
		elapse(25 * time.Second)
		r.wantRunSizes(4)
		elapse(15 * time.Minute)
		r.wantRunSizes(4, 1, 1, 1, 1, 1, 1, 1)
		r.wantCommitted("a", "b", "c")
		r.wantDeadLetterCount(1)
	})
}

func TestOutageOfABatchIsNotSplitAndEndsInBatches(t *testing.T) {
	runWithEachBatchHandler(t, func(r *batchTest) {
		end := time.Now().Add(time.Minute)
		r.call = func(context.Context, []consumer.Item) ([]string, error) {
			if time.Now().Before(end) {
				return nil, consumer.Unavailable(errHandler)
			}
			return nil, nil
		}
		r.send(numberedIDs("a", 100)...)
		r.start()
		elapse(5 * time.Minute)
		r.wantCommitted(numberedIDs("a", 100)...)
		if r.wantDeadLetterCount(0); len(r.runs) > 50 {
			r.Errorf("%d runs for 100 messages", len(r.runs))
		}
	})
}

func TestBatchThatTimesOutWithoutEffectCostsItsNeighboursNoAttempt(t *testing.T) {
	runWithEachBatchHandler(t, func(r *batchTest) {
		r.cfg.HandlerTimeout, r.cfg.MaxAttempts, r.cfg.MaxPause = time.Second, 1, -1
		r.call = func(ctx context.Context, items []consumer.Item) ([]string, error) {
			if hasID(items, "hangs") {
				<-ctx.Done()
			}
			return nil, warifu.Retryable(ctx.Err())
		}
		r.send("a", "hangs", "b")
		r.sendKeyed("k", "c", "d")
		r.start()
		elapse(time.Minute)
		r.wantCommitted("a", "b", "c", "d")
		r.wantDeliveredAckedReleased(5, 5, 0, consumer.ReasonHandlerFailed)
	})
}

func TestHandlerTimeoutLimitsEachRunOfASplitBatch(t *testing.T) {
	runWithEachBatchHandler(t, func(r *batchTest) {
		r.cfg.HandlerTimeout, r.cfg.MaxAttempts = time.Second, 1
		r.call = func(ctx context.Context, items []consumer.Item) ([]string, error) {
			if time.Sleep(700 * time.Millisecond); hasID(items, "poison") {
				return nil, consumer.Permanent(errHandler)
			}
			return nil, ctx.Err()
		}
		r.send(slices.Insert(numberedIDs("a", 7), 0, "poison")...)
		r.start()
		elapse(time.Minute)
		r.wantCommitted(numberedIDs("a", 7)...)
		r.wantRunSizes(8, 4, 2, 1, 1, 2, 4)
		r.wantDeadLetterCount(1)
	})
}

func TestCompletionsOfAHungBatchAreKept(t *testing.T) {
	runServiceBatchTest(t, func(r *batchTest) {
		r.cfg.HandlerTimeout = time.Second
		r.call = func(_ context.Context, items []consumer.Item) ([]string, error) {
			items[0].Complete(warifu.Completion{})
			time.Sleep(10 * time.Second)
			return []string{"a"}, nil
		}
		r.send("a", "b")
		r.start()
		elapse(5 * time.Second)
		if s := r.consumer.Stats(); s.Applied != 1 || s.Abandoned != 1 {
			r.Errorf("stats = %+v, want one message applied and one abandoned", s)
		}
		elapse(2 * time.Minute) // the late completion of b applies
		r.wantRunSizes(2)
	})
}

func TestKeyKeepsItsOrderWithinAndBetweenBatches(t *testing.T) {
	runWithEachBatchHandler(t, func(r *batchTest) {
		r.cfg.BatchSize = 16
		end := time.Now().Add(5 * time.Second)
		r.call = func(_ context.Context, items []consumer.Item) ([]string, error) {
			if !time.Now().Before(end) {
				return nil, nil
			}
			if hasID(items, "j0007") {
				return nil, warifu.Retryable(errHandler)
			}
			if i := slices.IndexFunc(items, func(item consumer.Item) bool { return item.Message.ID == "k0003" }); i >= 0 {
				items[i].Fail(warifu.Retryable(errHandler))
			}
			return []string{"k0003"}, nil
		}
		for n := range 30 {
			for _, key := range []string{"i", "j", "k"} {
				r.sendKeyed(key, numberedIDs(key, 30)[n])
			}
		}
		r.start()
		elapse(2 * time.Second)
		r.wantCommitted(slices.Concat(numberedIDs("i", 30), numberedIDs("j", 7), numberedIDs("k", 3))...)
		elapse(time.Minute)
		for _, key := range []string{"i", "j", "k"} {
			if got := slices.DeleteFunc(r.committed(), func(id string) bool { return id[:1] != key }); !slices.Equal(got, numberedIDs(key, 30)) {
				r.Errorf("effects = %v, want each once and in order", got)
			}
		}
		r.wantDeliveredAckedReleased(90, 90, 0)
	})
}

func TestInboxBatchFillsUpWithOneKey(t *testing.T) {
	t.Parallel()
	for name, setUp := range map[string]func(*batchTest){
		"first deliveries": func(r *batchTest) { r.broker.firstCount = 1 },
		"redeliveries":     func(r *batchTest) { r.broker.firstCount = 2 },
	} {
		t.Run(name, func(t *testing.T) {
			runInboxBatchTest(t, func(r *batchTest) {
				setUp(r)
				r.cfg.BatchSize = 50
				r.sendKeyed("k", numberedIDs("a", 200)...)
				r.start()
				elapse(time.Second)
				r.wantRunSizes(50, 50, 50, 50)
				r.wantDeliveredAckedReleased(200, 200, 0)
				var rows int
				if err := r.inbox.pool.QueryRow("SELECT count(*) FROM warifu_inbox").Scan(&rows); err != nil || rows != 200 {
					r.Errorf("%d rows, %v; want 200 and no side row", rows, err)
				}
			})
		})
	}
}

func TestInboxBatchKeepsTheOrderOfTheSourceAtConcurrencyOne(t *testing.T) {
	runInboxBatchTest(t, func(r *batchTest) {
		r.cfg.Concurrency, r.cfg.MaxAttempts = 1, 2
		r.failBatchesWith("poison", errHandler)
		r.send("d", "c", "poison", "b", "a")
		r.start()
		elapse(400 * time.Millisecond)
		r.wantCommitted("c", "d")
		elapse(time.Minute)
		if got := r.committed(); !slices.Equal(got, []string{"d", "c", "b", "a"}) || len(r.runs[0]) != 5 {
			r.Errorf("effects = %v after the runs %v", got, r.runs)
		}
	})
}

func TestMessageAtAReusedPositionIsNotOvertakenInABatch(t *testing.T) {
	runInboxBatchTest(t, func(r *batchTest) {
		r.cfg.ID = offsetID
		r.start()
		for _, log := range [][]string{{"", "old"}, {"a", "b", "c"}} {
			for offset, id := range log {
				if id != "" {
					r.broker.source <- consumer.Message{ID: id, Key: "k", Raw: logEntry{offset, id}}
				}
			}
			elapse(time.Minute)
		}
		if got := r.committed(); !slices.Equal(got, []string{"old", "a", "b", "c"}) {
			r.Errorf("effects = %v", got)
		}
	})
}

func TestTwoMessagesAtOnePositionOfABatchKeepTheirOrder(t *testing.T) {
	runInboxBatchTest(t, func(r *batchTest) {
		r.cfg.ID = offsetID
		for i, offset := range []int{0, 0, 1} {
			id := numberedIDs("a", 3)[i]
			r.broker.source <- consumer.Message{ID: id, Key: "k", Raw: logEntry{offset, id}}
		}
		r.start()
		elapse(time.Minute)
		if got := r.committed(); !slices.Equal(got, numberedIDs("a", 3)) {
			r.Errorf("effects = %v", got)
		}
	})
}

func TestHealthFailsWhileSmallBatchesHangInEverySlot(t *testing.T) {
	runServiceBatchTest(t, func(r *batchTest) {
		r.call = func(ctx context.Context, _ []consumer.Item) ([]string, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		r.start()
		for i, id := range []string{"a", "b"} {
			r.send(id)
			if elapse(6 * time.Minute); errors.Is(r.consumer.Health(), consumer.ErrStalled) != (i == 1) {
				r.Errorf("Health = %v with %d hung batches", r.consumer.Health(), i+1)
			}
		}
	})
}

func TestCrashedMessageIsNotOvertakenAndJoinsNoFullBatch(t *testing.T) {
	runWithEachBatchHandler(t, func(r *batchTest) {
		r.simulateCrashes(2, "b")
		r.broker.firstCount = 2
		r.sendKeyed("k", "a", "b", "c")
		r.start()
		elapse(time.Minute)
		if want := [][]string{{"a"}, {"b"}, {"c"}}; !slices.EqualFunc(r.runs, want, slices.Equal) {
			r.Errorf("runs = %v, want %v", r.runs, want)
		}
	})
}

func TestEventsOfACrashedBatchRunInSmallerBatches(t *testing.T) {
	runWithEachBatchHandler(t, func(r *batchTest) {
		r.cfg.BatchSize, r.broker.firstCount = 160, 2
		r.simulateCrashes(1, numberedIDs("a", 40)...)
		r.simulateCrashes(2, "twice")
		r.send(append(numberedIDs("a", 40), "twice")...)
		r.start()
		elapse(time.Minute)
		slices.SortFunc(r.runs, func(a, b []string) int { return len(a) - len(b) })
		if r.wantRunSizes(1, 10, 10, 10, 10); r.runs[0][0] != "twice" {
			r.Errorf("runs = %v, want the event with two crashes alone", r.runs)
		}
	})
}

func TestCrashedEventsOfOneKeyRunInSmallerInboxBatches(t *testing.T) {
	runInboxBatchTest(t, func(r *batchTest) {
		r.cfg.BatchSize, r.broker.firstCount = 160, 2
		r.simulateCrashes(1, numberedIDs("a", 40)...)
		r.sendKeyed("k", numberedIDs("a", 40)...)
		r.start()
		elapse(time.Minute)
		if r.wantRunSizes(10, 10, 10, 10); !slices.Equal(r.committed(), numberedIDs("a", 40)) {
			r.Errorf("effects = %v", r.committed())
		}
	})
}

func TestStoppingWorkerParksTheCompletionsOfABatchEarly(t *testing.T) {
	runServiceBatchTest(t, func(r *batchTest) {
		r.broker.parksElsewhere = true
		r.call = func(context.Context, []consumer.Item) ([]string, error) {
			r.server.Unavailable(0)
			return nil, nil
		}
		r.send("a", "b")
		r.start()
		elapse(time.Second)
		began := time.Now()
		if err := r.stop(); err != nil || time.Since(began) > 10*time.Second || r.broker.state().forwards != 2 {
			r.Errorf("Run = %v after %s and %d copies; want both parked with most of the drain left", err, time.Since(began), r.broker.state().forwards)
		}
	})
}

func TestStopDrainsTheOpenBatch(t *testing.T) {
	runWithEachBatchHandler(t, func(r *batchTest) {
		r.cfg.BatchWait = time.Hour
		r.send("a", "b")
		r.sendKeyed("k", "c", "d", "e")
		r.runFor(time.Second)
		if r.inbox == nil {
			r.wantDeliveredAckedReleased(5, 3, 2)
			r.wantCommitted("a", "b", "c")
			return
		}
		r.wantDeliveredAckedReleased(5, 5, 0)
		r.wantRunSizes(5)
	})
}

func TestStopStartsNoBatchThatHasToWaitForASlot(t *testing.T) {
	runServiceBatchTest(t, func(r *batchTest) {
		r.call = func(context.Context, []consumer.Item) ([]string, error) {
			time.Sleep(20 * time.Second)
			return nil, nil
		}
		r.start()
		for _, id := range []string{"a", "b", "c"} {
			r.send(id)
			elapse(time.Second)
		}
		if err := r.stop(); err != nil {
			r.Fatal(err)
		}
		r.wantRunSizes(1, 1)
		r.wantDeliveredAckedReleased(3, 2, 1)
	})
}

func TestRetriedEventInDoubtPutsNoNewNeighbourInDoubt(t *testing.T) {
	runServiceBatchTest(t, func(r *batchTest) {
		r.server.Consumer("orders", warifutest.Policy{Hold: true})
		r.failBatchesWith("poison", errHandler)
		r.broker.parksElsewhere = true
		r.simulateCrashes(1, "poison")
		r.server.ResolveRetry("orders", "poison")
		r.send("a", "poison", "b")
		r.start()
		elapse(time.Second)
		r.wantCommitted("a", "b")
		r.wantRunSizes(2, 1)
	})
}

func TestRevokedMessagesLeaveTheOpenBatch(t *testing.T) {
	runWithEachBatchHandler(t, func(r *batchTest) {
		r.cfg.BatchWait = 2 * time.Second
		revoked := make(chan struct{})
		r.broker.update(func(s *brokerState) { s.revoked = revoked })
		r.sendKeyed("k", "a", "b")
		r.start()
		elapse(time.Second)
		r.broker.update(func(s *brokerState) { s.revoked = nil })
		close(revoked)
		for _, id := range []string{"c", "d", "e"} { // more batches than slots
			elapse(5 * time.Second)
			r.send(id)
		}
		elapse(5 * time.Second)
		r.wantCommitted("c", "d", "e")
	})
}

type passThrough struct{ consumer.Handler }

func TestWrappedBatchHandlerNeedsABatchSize(t *testing.T) {
	runWithEachBatchHandler(t, func(r *batchTest) {
		r.wrap = func(h consumer.Handler) consumer.Handler { return passThrough{h} }
		r.send("a", "b")
		r.runFor(time.Second)
		r.cfg.BatchSize = 10
		r.send("c", "d")
		r.runFor(time.Second)
		if r.wantRunSizes(1, 1, 2); r.countLogLines("BatchSize") != 1 {
			r.Errorf("log = %v, want one warning", r.logLines)
		}
	})
}

func TestBatchSettingsAreChecked(t *testing.T) {
	runServiceBatchTest(t, func(r *batchTest) {
		for name, change := range map[string]func(*consumer.Config){
			"a single handler": func(c *consumer.Config) { c.Handler, c.BatchSize = consumer.Service(r.client, r.handle), 10 },
			"a negative size":  func(c *consumer.Config) { c.BatchSize = -1 },
			"a negative wait":  func(c *consumer.Config) { c.BatchWait = -1 },
			"too many at once": func(c *consumer.Config) { c.Concurrency = 64 },
			"source order":     func(c *consumer.Config) { c.Concurrency = 1 },
			"a waiting claim": func(c *consumer.Config) {
				c.Handler = consumer.ServiceBatch(r.client, func(context.Context, []consumer.Item) error { return nil }, warifu.WithWait(time.Second))
			},
		} {
			cfg := r.cfg
			change(&cfg)
			if _, err := consumer.New(cfg); !errors.Is(err, consumer.ErrConfig) {
				r.Errorf("%s: New = %v, want ErrConfig", name, err)
			}
		}
	})
}
