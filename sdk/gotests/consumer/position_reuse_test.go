package consumer_test

import (
	"context"
	"database/sql"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// A consumer may use a message's position, such as a Kafka offset, as its event ID. A later message at
// the same position is then a new event, whose ID the loop qualifies with the message's stamp.

// logEntry is the raw message of a broker that reuses positions, as a recreated Kafka topic does.
// Its stamp distinguishes two messages at one offset.
type logEntry struct {
	offset int
	time   string
}

func (e logEntry) Stamp() string { return e.time }

// Moved lets the loop find out whether the event ID depends on the position.
func (e logEntry) Moved() any { return logEntry{e.offset + 1, e.time} }

func offsetID(m *consumer.Message) (string, error) {
	if e, ok := m.Raw.(logEntry); ok {
		return strconv.Itoa(e.offset), nil
	}
	return "", fmt.Errorf("no offset in %v", m.Raw)
}

// deliverAtOffsetZero delivers one message for each stamp. The stamp is also the name of its effect.
func (r *loopTest) deliverAtOffsetZero(body string, stamps ...string) {
	for _, stamp := range stamps {
		r.broker.source <- consumer.Message{ID: stamp, Body: []byte(body), Raw: logEntry{0, stamp}}
		elapse(time.Minute)
	}
}

func noDigests(*consumer.Message) ([]warifu.Digest, error) { return nil, nil }

func TestReusedPositionIsANewEvent(t *testing.T) {
	t.Parallel()
	for name, setUp := range map[string]func(*loopTest){
		"default":    func(*loopTest) {},
		"no digests": func(r *loopTest) { r.cfg.Digests = noDigests },
		"eight digests": func(r *loopTest) {
			r.cfg.Digests = func(*consumer.Message) (digests []warifu.Digest, _ error) {
				for n := range 8 {
					digests = append(digests, warifu.Digest{Scheme: fmt.Sprint("own/", n), Value: make([]byte, 16)})
				}
				return digests, nil
			}
		},
		"any scheme matches": func(r *loopTest) {
			r.cfg.Digests = noDigests
			r.server.Consumer("orders", warifutest.Policy{AcceptNoCommonScheme: true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.cfg.ID = offsetID
				setUp(r)
				r.start()
				r.deliverAtOffsetZero("", "t1", "t2", "t1", "t2", "t3")
				r.wantEffects("t1", "t2", "t3")
				r.wantDeliveredAckedReleased(5, 5, 0)
				// TypeScript's test has the same ID.
				if state := r.server.Lookup("orders", "0@349b5e966bf52f9df5ee665d77df0efe").State; state != warifu.StateCompleted {
					r.Errorf("the ID qualified by its stamp is %s, want it completed", state)
				}
			})
		})
	}
}

func TestReusedPositionStaysADuplicateAfterTheFirstRecordExpires(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.ID = offsetID
		r.server.Consumer("orders", warifutest.Policy{Window: time.Hour, Retention: 2 * time.Hour})
		r.start()
		r.deliverAtOffsetZero("", "t1")
		elapse(100 * time.Minute)
		r.deliverAtOffsetZero("", "t2")
		elapse(30 * time.Minute) // the record of t1 is now past its retention
		r.deliverAtOffsetZero("", "t2")
		r.wantEffects("t1", "t2")
	})
}

// A stored record may have no stamp. Only a different digest then shows a reused position.
func TestPositionsStoredByAnEarlierReleaseStayValid(t *testing.T) {
	t.Parallel()
	for _, digests := range [][]warifu.Digest{nil, {digest.Raw([]byte("old"))}} {
		t.Run(fmt.Sprint(len(digests)), func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				if _, err := r.client.Record(r.Context(), warifu.Event{Consumer: "orders", ID: "0", Digests: digests}, warifu.Completion{}); err != nil {
					r.Fatal(err)
				}
				if r.cfg.ID = offsetID; digests == nil {
					r.cfg.Digests = noDigests
				}
				r.start()
				r.deliverAtOffsetZero("old", "t1")
				r.wantEffects()
				if digests != nil {
					r.deliverAtOffsetZero("new", "t2")
					r.wantEffects("t2")
				}
				r.wantDeadLetterCount(0)
			})
		})
	}
}

func TestChangedDigestIsNoReusedPosition(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.ID = offsetID
		r.cfg.Digests = func(*consumer.Message) ([]warifu.Digest, error) {
			return []warifu.Digest{digest.Raw([]byte(time.Now().String()))}, nil
		}
		r.start()
		r.deliverAtOffsetZero("", "t1", "t1")
		r.wantEffects("t1")
	})
}

// The ID is "t" for all three messages, whatever their offset. So t2 is a duplicate, and t3 a mismatch.
func TestProducerIDFromTheRawMessageIsNoPosition(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.ID = func(m *consumer.Message) (string, error) { return m.Raw.(logEntry).time[:1], nil }
		r.start()
		r.deliverAtOffsetZero("same", "t1", "t2")
		r.deliverAtOffsetZero("other", "t3")
		r.wantEffects("t1")
		r.wantDeliveredAckedReleased(3, 3, 0, consumer.ReasonMismatch)
	})
}

// t2 fails for long enough to be parked: copied to a retry queue, where it has another position.
func TestReusedPositionKeepsItsIDWhenParked(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.ID = offsetID
		r.failHandlerFor("t2", 10*time.Minute, warifu.Retryable(context.DeadlineExceeded))
		r.start()
		r.deliverAtOffsetZero("", "t1", "t2", "t3")
		elapse(time.Hour)
		r.deliverAtOffsetZero("", "t2")
		r.wantEffects("t1", "t2", "t3")
		if r.consumer.Stats().Parked == 0 {
			r.Error("nothing was parked")
		}
	})
}

func TestInboxTreatsAReusedPositionAsANewEvent(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		must := func(_ any, err error) {
			r.Helper()
			if err != nil {
				r.Fatal(err)
			}
		}
		db, err := sql.Open("sqlite", filepath.Join(r.TempDir(), "inbox.db")+"?_pragma=synchronous(0)")
		must(db, err)
		r.Cleanup(func() { must(nil, db.Close()) })
		db.SetMaxOpenConns(1)
		ddl, err := inbox.DDL("sqlite", "")
		must(ddl, err)
		must(db.Exec(ddl))
		in, err := inbox.New(inbox.Config{RedeliveryWindow: time.Hour})
		must(in, err)
		r.cfg.ID = offsetID
		r.cfg.Handler = consumer.Inbox(in, sqltx.SQLiteDB(db), func(ctx context.Context, m *consumer.Message, _ *sql.Conn) (warifu.Completion, error) {
			return r.handle(ctx, m, warifu.Grant{})
		})
		r.start()
		r.deliverAtOffsetZero("", "t1", "t2", "t1")
		must(db.Exec("DELETE FROM warifu_inbox WHERE event_id = '0'")) // as the sweep would
		r.deliverAtOffsetZero("", "t2")
		if r.wantDeliveredAckedReleased(4, 4, 0); !slices.Equal(r.effectsInOrder(), []string{"t1", "t2"}) {
			r.Errorf("effects = %v, want t1, t2", r.effectsInOrder())
		}
	})
}

func TestReplayRunsAReusedPositionThatWasDeadLetteredAsAMismatch(t *testing.T) {
	t.Parallel()
	for _, order := range []string{"replay first", "source first"} {
		t.Run(order, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.cfg.ID, r.broker.settings.Replay = offsetID, true
				r.start()
				r.deliverAtOffsetZero("old", "t1")
				if order == "source first" {
					r.deliverAtOffsetZero("new", "t2")
				}
				header := fmt.Sprintf("id=0&digest=%x.%s&time=", digest.Raw([]byte("new")).Value, digest.Raw(nil).Scheme)
				for i := range 2 { // a copy and its duplicate
					r.broker.update(func(s *brokerState) {
						s.dead = append(s.dead, consumer.Message{ID: "t2", Body: []byte("new"), Raw: logEntry{7 + i, fmt.Sprint("copy", i)},
							Headers: map[string]string{consumer.HeaderReason: string(consumer.ReasonMismatch), consumer.HeaderIdentity: header}})
					})
				}
				if result, err := r.consumer.Replay(r.Context(), consumer.ReplayOptions{}); err != nil || result.Replayed != 2 {
					r.Errorf("Replay = %+v, %v; want 2 replayed", result, err)
				}
				r.wantEffects("t1", "t2")
				r.deliverAtOffsetZero("new", "t2") // redelivered after the consumer group is reset
				r.wantEffects("t1", "t2")
			})
		})
	}
}

// t1 has a long retry delay when the broker takes it back. t2, at the same offset, must run at once.
func TestReusedPositionInheritsNoRetrySchedule(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		revoked := make(chan struct{})
		r.cfg.ID, r.cfg.Concurrency, r.broker.revoked = offsetID, 1, revoked
		r.failHandlerFor("t1", time.Hour, warifu.Retryable(context.DeadlineExceeded))
		r.start()
		r.deliverAtOffsetZero("", "t1")
		elapse(10 * time.Minute)
		r.broker.update(func(s *brokerState) { s.revoked = nil })
		close(revoked)
		elapse(time.Millisecond)
		r.broker.source <- consumer.Message{ID: "t2", Raw: logEntry{0, "t2"}}
		elapse(100 * time.Millisecond)
		r.wantEffects("t2")
	})
}
