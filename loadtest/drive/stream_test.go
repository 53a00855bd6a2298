package drive_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"go.uber.org/goleak"

	"github.com/warifu/warifu/loadtest/drive"
	"github.com/warifu/warifu/loadtest/fake"
	"github.com/warifu/warifu/loadtest/oracle"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// bench is a stream against a fake server, in a bubble of virtual time.
type bench struct {
	server *fake.Server
	stream *drive.Stream
	end    func() // of the stream: what it found is complete

	mu    sync.Mutex
	found []report.Violation
}

// read is a scenario with one stream, whose fields are given, as it is read.
func read(t *testing.T, fields string) scenario.Stream {
	t.Helper()
	s, err := scenario.Read(strings.NewReader("name: t\nstreams: [{name: s, " + fields + "}]\nstages: [{name: s, for: 1s, rate: 1}]"))
	if err != nil {
		t.Fatal(err)
	}
	return s.Streams[0]
}

func newBench(t *testing.T, server *fake.Server, fields string) *bench {
	t.Helper()
	way, stop := server.Start()
	target, err := drive.NewTarget(drive.TargetConfig{URL: fake.URL, Key: "key", Transport: way, Timeout: 2 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	b := &bench{server: server}
	began := time.Now()
	b.stream = drive.NewStream(&drive.StreamConfig{
		Stream: read(t, fields), Target: target, Prefix: "lt-00000000-00-00-", Seed: 7,
		Clock: func() time.Duration { return time.Since(began) },
		Found: func(v report.Violation) {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.found = append(b.found, v)
		},
	})
	b.end = sync.OnceFunc(func() {
		b.stream.Finish()
		if err := target.Close(); err != nil {
			t.Error(err)
		}
		way.CloseIdleConnections()
		stop()
	})
	t.Cleanup(b.end)
	return b
}

// run makes load for so long, and sees that nothing is lost from the account.
func (b *bench) run(t *testing.T, rate float64, lasts time.Duration) report.Stream {
	t.Helper()
	s := b.stream.Run(t.Context(), t.Context(), rate, lasts)
	if s.Arrivals == 0 || s.Arrivals != s.Answered+s.Failed+s.Unstarted {
		t.Errorf("%d arrivals, and %d answered + %d failed + %d unstarted", s.Arrivals, s.Answered, s.Failed, s.Unstarted)
	}
	decided := int64(0)
	for _, n := range s.Decisions {
		decided += n
	}
	if decided != s.Answered || s.Service.Count() != s.Answered || s.Intended.Count() != s.Arrivals || s.Late.Count() != s.Arrivals {
		t.Errorf("%d answered; decisions %v, %d service, %d intended, %d late", s.Answered, s.Decisions, s.Service.Count(), s.Intended.Count(), s.Late.Count())
	}
	return s
}

// calls are all combinations of how claims are sent and what becomes of them.
var calls = []string{
	"call: sdk", "call: sdk, work: claim", "call: sdk, handler_time: 30ms", "call: do", "call: do, handler_time: 30ms",
	"call: unary", "call: unary, work: claim", "call: unary, handler_time: 30ms", "call: batch", "call: batch, work: claim",
}

// TestCalls: each kind of call claims, completes what it was granted, and finds a
// good server good.
func TestCalls(t *testing.T) {
	t.Parallel()
	for _, call := range calls {
		t.Run(call, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b := newBench(t, &fake.Server{}, call+", duplicates: {share: 0.4, lag: 200ms}, lease: 2s")
				s := b.run(t, 50, 1500*time.Millisecond)
				b.end()
				if len(b.found) > 0 || len(s.Errors) > 0 || s.Failed+s.Unstarted > 0 {
					t.Errorf("violations %+v, errors %v", b.found, s.Errors)
				}
				want := s.Decisions["GRANTED"]
				if strings.Contains(call, "work: claim") {
					want = 0
				}
				if s.Completed != want || s.Completion.Count() != want || s.Decisions["GRANTED"] < 25 {
					t.Errorf("%d grants, %d completions", s.Decisions["GRANTED"], s.Completed)
				}
				if want > 0 && (s.Replays == 0 || s.Replays != s.Decisions["DUPLICATE"]) || want == 0 && s.Decisions["IN_PROGRESS"] == 0 {
					t.Errorf("%d replays, %v", s.Replays, s.Decisions)
				}
			})
		})
	}
}

// TestHeartbeats: under Do a handler may take longer than its lease.
func TestHeartbeats(t *testing.T) {
	t.Parallel()
	for call, lost := range map[string]bool{"do": false, "sdk": true} {
		synctest.Test(t, func(t *testing.T) {
			b := newBench(t, &fake.Server{}, "handler_time: 5s, lease: 2s, duplicates: {share: 0.5, lag: 10s}, call: "+call)
			s := b.run(t, 10, 10*time.Second)
			b.end()
			if len(b.found) > 0 {
				t.Errorf("%s: %+v", call, b.found)
			}
			if refused := s.Errors["complete: stale"] > 0; refused != lost || (b.server.Calls("Extend") == 0) != lost {
				t.Errorf("%s: errors %v, %d heartbeats", call, s.Errors, b.server.Calls("Extend"))
			}
		})
	}
}

// TestAccount: whatever goes wrong, every arrival is answered, failed or unstarted.
func TestAccount(t *testing.T) {
	t.Parallel()
	broken := func(calls *atomic.Int64) func(context.Context, string) error {
		return func(ctx context.Context, _ string) error {
			switch n := calls.Add(1); {
			case n%5 == 0:
				return connect.NewError(connect.CodeInvalidArgument, "no")
			case n%7 == 0:
				return connect.NewError(connect.CodeUnavailable, "gone")
			case n%11 == 0:
				select { // longer than anybody waits
				case <-time.After(3 * time.Second):
				case <-ctx.Done():
					return ctx.Err()
				}
			}
			return nil
		}
	}
	for _, call := range calls {
		t.Run(call, func(t *testing.T) {
			t.Parallel()
			bounds := "in_flight_max: 10, backlog_max: 20"
			if strings.Contains(call, "batch") {
				bounds = "batch_max: 5, senders: 3, backlog_max: 20"
			}
			synctest.Test(t, func(t *testing.T) {
				b := newBench(t, &fake.Server{Before: broken(new(atomic.Int64))}, call+", duplicates: {share: 0.3}, "+bounds)
				s := b.run(t, 300, time.Second)
				b.end()
				if len(b.found) > 0 {
					t.Errorf("failures are taken for lies: %+v", b.found)
				}
				if s.Failed == 0 || s.Unstarted == 0 || s.Answered == 0 || s.InFlightMost > 20 || s.InFlightMost == 0 {
					t.Errorf("answered %d, failed %d, unstarted %d, %d at once: the test shows too little", s.Answered, s.Failed, s.Unstarted, s.InFlightMost)
				}
				failed := int64(0)
				for code, n := range s.Errors {
					if !strings.HasPrefix(code, "complete: ") {
						failed += n
					}
				}
				if failed != s.Failed {
					t.Errorf("%d failed, of which %v are told", s.Failed, s.Errors)
				}
			})
		})
	}
}

// TestIntended is coordinated omission, shown: a server that stops for a second
// delays all that came due meanwhile, and service latency hides it where few may be
// under way.
func TestIntended(t *testing.T) {
	t.Parallel()
	for _, call := range []string{"call: unary, in_flight_max: 1", "call: sdk, in_flight_max: 1", "call: batch, senders: 1, batch_max: 1"} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			stall := sync.OnceFunc(func() { time.Sleep(time.Second) })
			b := newBench(t, &fake.Server{Gap: 100 * time.Microsecond, Before: func(context.Context, string) error {
				if time.Since(began) > time.Second {
					stall()
				}
				return nil
			}}, call)
			s := b.run(t, 50, 5*time.Second)
			intended, service := s.Intended.Quantile(0.9), s.Service.Quantile(0.9)
			if intended < 250*time.Millisecond || intended > 1100*time.Millisecond || service > 20*time.Millisecond {
				t.Errorf("%s: p90 intended %v, service %v", call, intended, service)
			}
			if late := s.Late.Max(); late > 10*time.Millisecond {
				t.Errorf("%s: the generator itself was %v late", call, late)
			}
			var sum drive.Second
			sum.Tally = drive.NewTally()
			if waiting := b.stream.AddInterval(&sum); waiting != 0 || sum.Answered != s.Answered || sum.Arrivals != s.Arrivals ||
				sum.Intended.Quantile(0.9) != intended || sum.Service.Count() != s.Service.Count() {
				t.Errorf("%s: intervals have %d of %d answers, %d wait", call, sum.Answered, s.Answered, waiting)
			}
		})
	}
}

// TestOverload: at twice the capacity half is answered in time, the rest waits, does
// not fit, or is dropped when the stage ends; latency says so.
func TestOverload(t *testing.T) {
	t.Parallel()
	for _, call := range []string{"call: unary, in_flight_max: 10", "call: batch, senders: 2, batch_max: 5"} {
		synctest.Test(t, func(t *testing.T) {
			b := newBench(t, &fake.Server{Gap: 10 * time.Millisecond}, call+", work: claim, backlog_max: 150")
			s := b.run(t, 200, 4*time.Second)
			// 400 of 800 are answered, and 20 of them late: those under way at the end, and
			// one more load of each. 150 wait.
			if s.InTime < 370 || s.InTime > 400 || s.Answered-s.InTime > 20 || s.Answered-s.InTime < 11 {
				t.Errorf("%s: %d of %d are in time", call, s.InTime, s.Answered)
			}
			if s.InFlightMost != 10 || s.Unstarted < 330 || s.Intended.Max() < time.Second {
				t.Errorf("%s: %d at once, %d unstarted, intended latency up to %v", call, s.InFlightMost, s.Unstarted, s.Intended.Max())
			}
			again := b.run(t, 50, time.Second)
			if again.Unstarted > 0 || again.Intended.Max() > 200*time.Millisecond {
				t.Errorf("%s: the next stage inherits %d unstarted, %v", call, again.Unstarted, again.Intended.Max())
			}
		})
	}
}

// TestLies: a server that lies is caught, whatever the call.
func TestLies(t *testing.T) {
	t.Parallel()
	for rule, tt := range map[string]struct {
		twice, otherBytes, otherEvent bool
		calls                         []string
	}{
		oracle.RuleAnswer:    {otherEvent: true, calls: []string{"call: unary", "call: batch"}}, // the SDK refuses it itself
		oracle.RuleOneWinner: {twice: true, calls: []string{"call: sdk, work: claim", "call: do, handler_time: 500ms", "call: unary, work: claim", "call: batch, work: claim"}},
		oracle.RuleReplay:    {otherBytes: true, calls: []string{"call: sdk", "call: do", "call: unary", "call: batch"}},
	} {
		for _, call := range tt.calls {
			synctest.Test(t, func(t *testing.T) {
				b := newBench(t, &fake.Server{Twice: tt.twice, OtherBytes: tt.otherBytes, OtherEvent: tt.otherEvent}, call+", duplicates: {share: 0.5, lag: 1s}")
				b.run(t, 40, 2*time.Second)
				b.end()
				if !slices.ContainsFunc(b.found, func(v report.Violation) bool {
					return v.Rule == rule && v.Stream == "s" && strings.HasPrefix(v.EventID, "lt-00000000-00-00-") && v.At > 0
				}) {
					t.Errorf("%s: %d violations, none of %q", call, len(b.found), rule)
				}
			})
		}
	}
}

// TestStale: a completion that is answered with a refusal is none.
func TestStale(t *testing.T) {
	t.Parallel()
	for _, call := range []string{"sdk", "do", "unary", "batch"} {
		synctest.Test(t, func(t *testing.T) {
			b := newBench(t, &fake.Server{Stale: true}, "duplicates: {share: 0.3}, call: "+call)
			s := b.run(t, 100, time.Second)
			b.end()
			if s.Completed != 0 || s.Errors["complete: stale"] != s.Decisions["GRANTED"] || len(b.found) > 0 {
				t.Errorf("%s: %d completions, errors %v, %+v", call, s.Completed, s.Errors, b.found)
			}
		})
	}
}

// TestInterrupted: a run that is ended sends nothing more, and waits for what is
// under way only as long as it is told.
func TestInterrupted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, &fake.Server{}, "call: do, handler_time: 1h")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		drain, stop := context.WithTimeout(t.Context(), 3*time.Second)
		defer stop()
		began := time.Now()
		s := b.stream.Run(ctx, drain, 100, time.Minute)
		if took := time.Since(began); took < 3*time.Second || took > 4*time.Second {
			t.Errorf("it took %v", took)
		}
		if s.Arrivals < 50 || s.Arrivals > 150 || s.Arrivals != s.Answered || s.Completed != 0 || s.Errors["complete: deadline_exceeded"] != s.Answered {
			t.Errorf("%d arrivals, %d answered, %d completed, %v", s.Arrivals, s.Answered, s.Completed, s.Errors)
		}
	})
}

// TestForgets: a long stage does not remember all its events.
func TestForgets(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, &fake.Server{}, "call: batch, work: claim, batch_max: 500, linger: 1s, duplicates: {share: 0.2, lag: 5s}")
		s := b.run(t, 10, 10*time.Minute)
		if known := b.stream.Known(); known > 3100 || s.Arrivals < 5500 {
			t.Errorf("%d events are remembered after %d arrivals", known, s.Arrivals)
		}
	})
}

func TestIdleRate(t *testing.T) {
	t.Parallel()
	s := read(t, "call: sdk")
	if rate := drive.IdleRate(&s); rate < 1000 || rate > 1e9 {
		t.Errorf("%v arrivals a second", rate)
	}
}

func TestNewTarget(t *testing.T) {
	t.Parallel()
	if _, err := drive.NewTarget(drive.TargetConfig{URL: "::", Key: "k"}); err == nil {
		t.Error("no URL, no error")
	}
	synctest.Test(t, func(t *testing.T) {
		way, stop := (&fake.Server{Key: "good", Labels: []string{"loadtest"}}).Start()
		defer stop()
		for key, want := range map[string]string{"good": "", "bad": "the API key is missing"} {
			target, err := drive.NewTarget(drive.TargetConfig{URL: fake.URL, Key: key, Transport: way})
			if err != nil {
				t.Fatal(err)
			}
			p, err := target.Policy(t.Context(), "loadtest")
			if want == "" && (err != nil || len(p.Labels) != 1) || want != "" && !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: %v, %v", key, p.Labels, err)
			}
			if err := errors.Join(target.Close()); err != nil {
				t.Error(err)
			}
		}
	})
}
