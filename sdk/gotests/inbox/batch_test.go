package inbox_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

var errBadEvent = errors.New("bad event")

// ledger is a database whose batch handler writes one row for each event, and then acts as its ID says.
type ledger struct {
	*testing.T
	*stockDB
	in   *inbox.Inbox
	runs []string // the IDs of each run of the handler
}

func forEachLedger(t *testing.T, test func(*ledger)) {
	t.Helper()
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		s.execScript(t, `CREATE TABLE entries (n BIGINT NOT NULL, id TEXT NOT NULL CHECK (id NOT LIKE 'violates%'),
			item TEXT NOT NULL REFERENCES stock DEFERRABLE INITIALLY DEFERRED)`)
		test(&ledger{T: t, stockDB: s, in: s.newInbox(t, nil)})
	})
}

// eventsOf reads "ID" or "KEY:ID". A trailing "'" changes the content.
func eventsOf(list string) (events []warifu.Event) {
	for word := range strings.FieldsSeq(list) {
		key, id, keyed := strings.Cut(word, ":")
		if !keyed {
			key, id = "", word
		}
		e := event(strings.TrimSuffix(id, "'"), int64(strings.Count(id, "'")))
		e.OrderKey = key
		events = append(events, e)
	}
	return events
}

func (l *ledger) write(ctx context.Context, tx sqltx.Tx, id string) error {
	item := "item"
	if strings.HasPrefix(id, "dangles") {
		item = "missing"
	}
	_, err := tx.Exec(ctx, l.sql("INSERT INTO entries SELECT count(*), $1, $2 FROM entries"), id, item)
	return err
}

func (l *ledger) handle(ctx context.Context, items []warifu.Item, tx sqltx.Tx) error {
	var ids []string
	for _, item := range items {
		ids = append(ids, item.Event.ID)
	}
	l.runs = append(l.runs, strings.Join(ids, " "))
	for _, item := range items {
		err := l.write(ctx, tx, item.Event.ID)
		switch kind := strings.TrimRight(item.Event.ID, "0123456789"); {
		case err != nil:
			return err
		case kind == "poison":
			return errBadEvent
		case kind == "refusesAll":
			return warifu.Reject(warifu.Completion{})
		case kind == "outage":
			return consumer.Unavailable(errBadEvent)
		case kind == "fails":
			item.Fail(errBadEvent)
		case kind == "rejects":
			item.Fail(warifu.Reject(warifu.Completion{Body: []byte("no")}))
		case kind == "invalid":
			item.Complete(warifu.Completion{Outcome: 9})
		case kind != "silent":
			item.Complete(warifu.Completion{})
		}
	}
	return nil
}

func describe(r *warifu.BatchResult) string {
	for name, err := range map[string]error{
		"rejected": warifu.ErrRejected, "mismatch": warifu.ErrMismatch, "blocked": warifu.ErrBlocked, "unreported": warifu.ErrUnreported,
		"invalid": warifu.ErrInvalid, "old": warifu.ErrTooOld, "doubt": warifu.ErrInDoubt,
	} {
		if errors.Is(r.Err, err) && r.Accepted == (name == "rejected") {
			return name
		}
	}
	switch {
	case r.Err != nil && !r.Accepted:
		return "failed"
	case r.Err == nil && r.Accepted && r.Applied && !r.Replayed:
		return "applied"
	case r.Err == nil && r.Accepted && r.Replayed && !r.Applied:
		return "replayed"
	}
	return fmt.Sprintf("%+v", *r)
}

func (l *ledger) wantResults(results []warifu.BatchResult, want string) {
	l.Helper()
	var got []string
	for i := range results {
		got = append(got, describe(&results[i]))
	}
	if strings.Join(got, " ") != want {
		l.Fatalf("results = %v, want %s\n%+v", got, want, results)
	}
}

func (l *ledger) deliverAll(list, want string) []warifu.BatchResult {
	l.Helper()
	l.runs = nil
	results := l.runBatch(l.Context(), l.in, eventsOf(list), l.handle)
	l.wantResults(results, want)
	return results
}

func (l *ledger) wantRuns(want ...string) {
	l.Helper()
	if !slices.Equal(l.runs, want) {
		l.Fatalf("runs = %q, want %q", l.runs, want)
	}
}

func (l *ledger) entries() (ids []string) {
	l.Helper()
	rows, err := l.observer.pool.Query(l.Context(), "SELECT id FROM entries ORDER BY n")
	noError(l.T, err)
	defer rows.Close()
	for rows.Next() {
		ids = append(ids, "")
		noError(l.T, rows.Scan(&ids[len(ids)-1]))
	}
	noError(l.T, rows.Err())
	return ids
}

func (l *ledger) wantEntries(want string, records int64) {
	l.Helper()
	if got := strings.Join(l.entries(), " "); got != want {
		l.Fatalf("entries = %q, want %q", got, want)
	}
	l.wantStockAndRecords(l.T, "item", 100, records)
}

func TestBatchRunsEachNewEventOnce(t *testing.T) {
	forEachLedger(t, func(l *ledger) {
		l.deliverAll("", "")
		l.wantRuns()
		l.deliverAll(`c a c c' "\{é},`, "applied applied replayed mismatch applied")
		l.wantRuns(`c a "\{é},`)
		l.deliverAll(`a' a b "\{é}, k:`, "mismatch replayed applied replayed invalid")
		l.wantRuns("b")
		l.deliverAll("a b", "replayed replayed")
		l.wantRuns()
		l.wantEntries(`c a "\{é}, b`, 4)
		if result, err := l.run(l.Context(), l.in, event("c", 0), func(context.Context, sqltx.Tx) (warifu.Completion, error) {
			return warifu.Completion{}, errBadEvent
		}); err != nil || !result.Replayed || result.Outcome != warifu.Succeeded {
			l.Errorf("a single delivery = %+v, %v; want the batch's success", result, err)
		}
	})
}

func TestBatchStoresEachEventsOwnResult(t *testing.T) {
	forEachLedger(t, func(l *ledger) {
		in := l.newInbox(l.T, func(c *inbox.Config) { c.MaxBody = 8 })
		completions := []warifu.Completion{
			{Body: []byte("\x00first\xff"), ContentType: `a/"b"`}, {}, {Metadata: map[string]string{"k": `\`}}, {Body: []byte("too large a body")}, {Body: []byte("last")},
		}
		for _, want := range []string{"applied applied applied applied applied", "replayed replayed replayed replayed replayed"} {
			results := l.runBatch(l.Context(), in, eventsOf("a b c d e"), func(_ context.Context, items []warifu.Item, _ sqltx.Tx) error {
				slices.Reverse(items) // a handler may sort its items
				for _, item := range items {
					item.Complete(completions[item.Index])
				}
				return nil
			})
			l.wantResults(results, want)
			var got []string
			for _, r := range results {
				got = append(got, fmt.Sprintf("%q %s %v %t", r.Body, r.ContentType, r.Metadata, r.Omitted == warifu.TooLarge))
			}
			if want := []string{`"\x00first\xff" a/"b" map[] false`, `""  map[] false`, `""  map[k:\] false`, `""  map[] true`, `"last"  map[] false`}; !slices.Equal(got, want) {
				l.Errorf("stored = %q, want %q", got, want)
			}
		}
	})
}

func TestBatchRunsAgainWithoutItsFailedRejectedAndUnreportedEvents(t *testing.T) {
	forEachLedger(t, func(l *ledger) {
		l.deliverAll("a fails rejects silent invalid b fails rejects", "applied failed rejected unreported invalid applied failed rejected")
		l.wantRuns("a fails rejects silent invalid b", "a b")
		l.wantEntries("a b", 3)
		if r := l.deliverAll("rejects silent", "rejected unreported"); !r[0].Replayed || string(r[0].Body) != "no" {
			l.Errorf("the rejection = %+v, want it replayed", r[0])
		}
	})
}

func TestBatchKeepsRejectedWritesIfAsked(t *testing.T) {
	forEachLedger(t, func(l *ledger) {
		l.in = l.newInbox(l.T, func(c *inbox.Config) { c.KeepRejectedWrites = true })
		l.deliverAll("a rejects", "applied rejected")
		l.wantRuns("a rejects")
		l.wantEntries("a rejects", 2)
	})
}

func TestFailingBatchIsSplitUntilTheBadEventIsAlone(t *testing.T) {
	for bad, want := range map[string]string{"poison": "failed", "violates": "failed", "dangles": "failed", "refusesAll": "rejected"} {
		t.Run(bad, func(t *testing.T) {
			forEachLedger(t, func(l *ledger) {
				l.deliverAll("a b c d e "+bad+" f g", "applied applied applied applied applied "+want+" applied applied")
				l.wantRuns("a b c d e "+bad+" f g", "a b c d", "e "+bad+" f g", "e "+bad, "e", bad, "f g")
				if got := strings.Join(l.entries(), " "); got != "a b c d e f g" {
					l.Errorf("entries = %q", got)
				}
			})
		})
	}
}

func TestBatchIsNotSplitForAnOutageOrAMissingTable(t *testing.T) {
	forEachLedger(t, func(l *ledger) {
		l.deliverAll("a outage b", "failed failed failed")
		l.wantRuns("a outage b")
		l.wantEntries("", 0)
		l.execScript(l.T, "DROP TABLE warifu_inbox")
		l.deliverAll("a b", "failed failed")
	})
}

// On PostgreSQL, every statement after the violation fails too.
func TestSQLErrorDoesNotRejectTheEventsAfterIt(t *testing.T) {
	forEachLedger(t, func(l *ledger) {
		l.wantResults(l.runBatch(l.Context(), l.in, eventsOf("a violates b c"), func(ctx context.Context, items []warifu.Item, tx sqltx.Tx) error {
			for _, item := range items {
				if l.write(ctx, tx, item.Event.ID) != nil {
					item.Fail(warifu.Reject(warifu.Completion{}))
				}
				item.Complete(warifu.Completion{})
			}
			return nil
		}), "applied rejected applied applied")
		l.wantEntries("a b c", 4)
	})
}

func TestLaterEventsOfAKeyWaitForAFailedOne(t *testing.T) {
	for _, bad := range []string{"fails", "poison", "silent", "invalid", "dangles"} {
		t.Run(bad, func(t *testing.T) {
			forEachLedger(t, func(l *ledger) {
				want := map[string]string{"silent": "unreported", "invalid": "invalid"}[bad]
				if want == "" {
					want = "failed"
				}
				l.deliverAll("k:a k:"+bad+" j:b k:c d k:rejects j:e", "applied "+want+" applied blocked applied blocked applied")
				l.wantEntries("a b d e", 4)
			})
		})
	}
}

func TestRefusedEventBlocksNoLaterOne(t *testing.T) {
	forEachLedger(t, func(l *ledger) {
		l.deliverAll("a doubt", "applied applied")
		l.execScript(l.T, "UPDATE warifu_inbox SET outcome = 0 WHERE event_id = 'doubt'")
		events := eventsOf("k:a' k:doubt k:old k:rejects k:b k:old")
		events[2].Time = time.Now().AddDate(-1, 0, 0)
		l.wantResults(l.runBatch(l.Context(), l.in, events, l.handle), "mismatch doubt old rejected applied applied")
		l.wantEntries("a doubt b old", 5)
	})
}

func TestCorruptRecordBlocksTheLaterEventsOfItsKey(t *testing.T) {
	forEachLedger(t, func(l *ledger) {
		l.deliverAll("a", "applied")
		l.execScript(l.T, "UPDATE warifu_inbox SET digests = 'x'")
		l.deliverAll("k:a k:b c", "failed blocked applied")
	})
}

// The handler takes each amount first, so a rejected one also overdraws the stock for those after it.
func TestRejectionThatSawUndoneWritesIsNotStored(t *testing.T) {
	forEachLedger(t, func(l *ledger) {
		amounts := []int64{60, 70, 30, 20}
		l.wantResults(l.runBatch(l.Context(), l.in, eventsOf("k:a k:b k:c k:d"), func(ctx context.Context, items []warifu.Item, tx sqltx.Tx) error {
			for _, item := range items {
				var left int64
				if err := tx.QueryRow(ctx, l.sql("UPDATE stock SET quantity = quantity - $1 WHERE item = 'item' RETURNING quantity"), amounts[item.Index]).Scan(&left); err != nil {
					return err
				}
				if left < 0 {
					item.Fail(warifu.Reject(warifu.Completion{}))
				}
				item.Complete(warifu.Completion{})
			}
			return nil
		}), "applied rejected applied rejected")
		l.wantStockAndRecords(l.T, "item", 10, 4)
	})
}

func TestRejectionIsDroppedIfAnEarlierEventOfItsKeyIsThenRejected(t *testing.T) {
	forEachLedger(t, func(l *ledger) {
		run := 0
		l.wantResults(l.runBatch(l.Context(), l.in, eventsOf("k:a k:b"), func(_ context.Context, items []warifu.Item, _ sqltx.Tx) error {
			if run++; run <= 2 { // first b, and then a
				items[len(items)-1].Fail(warifu.Reject(warifu.Completion{}))
			}
			for _, item := range items {
				item.Complete(warifu.Completion{})
			}
			return nil
		}), "rejected applied")
	})
}

func TestHandlerThatAlwaysRejectsItsLastItemEnds(t *testing.T) {
	forEachLedger(t, func(l *ledger) {
		runs := 0
		l.wantResults(l.runBatch(l.Context(), l.in, eventsOf("k:a k:b k:c k:d k:e k:f k:g k:h"), func(_ context.Context, items []warifu.Item, _ sqltx.Tx) error {
			runs++
			items[len(items)-1].Fail(warifu.Reject(warifu.Completion{}))
			return completeAll(items)
		}), strings.TrimSpace(strings.Repeat("rejected ", 8)))
		if runs > 3*8 {
			l.Errorf("%d runs for 8 events", runs)
		}
	})
}

// The records of a batch on PostgreSQL show success before the handler has run.
func TestBatchHandlerThatEndsItsTransactionLeavesItsEventsInDoubt(t *testing.T) {
	for _, statements := range []string{"COMMIT", "ROLLBACK", "ROLLBACK; BEGIN"} {
		for _, returned := range []error{nil, errBadEvent} {
			t.Run(fmt.Sprint(statements, " ", returned), func(t *testing.T) {
				forEachLedger(t, func(l *ledger) {
					ends := strings.Split(statements, ";")
					results := l.runBatch(l.Context(), l.in, eventsOf("a b"), func(ctx context.Context, items []warifu.Item, tx sqltx.Tx) error {
						_, _ = tx.Exec(ctx, ends[0]) // PostgreSQL refuses the COMMIT
						var succeeded int
						noError(l.T, l.observer.pool.QueryRow(ctx, "SELECT count(*) FROM warifu_inbox WHERE outcome > 0").Scan(&succeeded))
						if succeeded > 0 {
							l.Error("a duplicate would be acknowledged before its effect")
						}
						noError(l.T, l.write(ctx, tx, "once"))
						for _, s := range ends[1:] {
							_, _ = tx.Exec(ctx, s)
						}
						for _, item := range items {
							item.Complete(warifu.Completion{})
						}
						return returned
					})
					// SQLite lets the COMMIT through, so a handler that then finishes has had its whole effect.
					finished := l.Backend == "sqlite" && statements == "COMMIT" && returned == nil
					if l.wantEntries("once", 2); results[0].Accepted != finished || results[1].Accepted != finished {
						l.Errorf("results = %+v, want accepted %t", results, finished)
					}
				})
			})
		}
	}
}

func TestPanicInABatchCommitsNothing(t *testing.T) {
	forEachLedger(t, func(l *ledger) {
		defer func() {
			if recover() == nil {
				l.Error("the panic did not reach the caller")
			}
			l.wantEntries("", 0)
		}()
		l.runBatch(l.Context(), l.in, eventsOf("a b"), func(ctx context.Context, items []warifu.Item, tx sqltx.Tx) error {
			panic(l.handle(ctx, items, tx))
		})
	})
}

// With one attempt, a deadlock would fail an event.
func TestOverlappingBatchesInDifferentOrdersDoNotDeadlock(t *testing.T) {
	t.Parallel()
	s := newStockDB(t, "pgx")
	in := s.newInbox(t, func(c *inbox.Config) { c.Attempts = 1 })
	seed := testseed.New(t)
	for round := range 10 {
		var applied, runs atomic.Int64
		var workers sync.WaitGroup
		for worker := range uint64(4) {
			events := make([]warifu.Event, 300)
			for i, n := range rand.New(rand.NewPCG(seed, worker)).Perm(len(events)) {
				events[i] = event(fmt.Sprint(round, "-", n), 1)
			}
			workers.Go(func() {
				for _, r := range s.runBatch(t.Context(), in, events, func(_ context.Context, items []warifu.Item, _ sqltx.Tx) error {
					runs.Add(1)
					return completeAll(items)
				}) {
					if r.Applied {
						applied.Add(1)
					} else if !r.Replayed {
						t.Errorf("result = %+v", r)
					}
				}
			})
		}
		if workers.Wait(); applied.Load() != 300 || runs.Load() != 1 {
			t.Fatalf("%d events applied in %d runs, want 300 in 1", applied.Load(), runs.Load())
		}
	}
}

func completeAll(items []warifu.Item) error {
	for _, item := range items {
		item.Complete(warifu.Completion{Body: []byte(item.Event.ID)})
	}
	return nil
}

type statementCounter struct{ n int }

func (c *statementCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	c.n++
	return ctx
}

func (*statementCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestNumberOfStatementsDoesNotDependOnTheBatchsSize(t *testing.T) {
	t.Parallel()
	s := newStockDB(t, "pgx")
	cfg, err := pgx.ParseConfig(s.URL)
	noError(t, err)
	var counter statementCounter
	cfg.Tracer = &counter
	conn, err := pgx.ConnectConfig(t.Context(), cfg)
	noError(t, err)
	t.Cleanup(func() { _ = conn.Close(t.Context()) })
	var counts []int
	for _, size := range []int{2, 6, 5000} { // each batch repeats the events of the one before
		var events []warifu.Event
		for n := range size {
			events = append(events, event(fmt.Sprint(n), 1))
		}
		counter.n = 0
		results := inbox.RunBatch(t.Context(), s.newInbox(t, nil), sqltx.PostgresDB(conn), events, func(_ context.Context, items []warifu.Item, _ pgx.Tx) error {
			return completeAll(items)
		})
		if i := slices.IndexFunc(results, func(r warifu.BatchResult) bool { return !r.Accepted }); i >= 0 {
			t.Fatalf("result = %+v", results[i])
		}
		counts = append(counts, counter.n)
	}
	if counts[1] != counts[2] {
		t.Errorf("%d statements for 6 events, and %d for 5,000", counts[1], counts[2])
	}
}

func TestBatchPastSQLitesLimitOnParametersIsOneTransaction(t *testing.T) {
	t.Parallel()
	s := newStockDB(t, "sqlite")
	events := make([]warifu.Event, 7000)
	for n := range events {
		events[n] = event(fmt.Sprint(n), 1)
	}
	runs := 0
	for range 2 {
		for n, r := range s.runBatch(t.Context(), s.newInbox(t, nil), events, func(_ context.Context, items []warifu.Item, _ sqltx.Tx) error {
			runs++
			return completeAll(items)
		}) {
			if !r.Accepted || string(r.Body) != events[n].ID || runs != 1 {
				t.Fatalf("result %d = %+v after %d runs", n, r, runs)
			}
		}
	}
}
