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

// fixture is a load stream that calls a fake server. Use it inside synctest.Test. An arrival
// is a claim that the stream's schedule makes due. A violation is a response that breaks the
// service's guarantees.
type fixture struct {
	server *fake.Server
	stream *drive.Stream
	finish func() // stops the stream, after which violations is complete

	mu         sync.Mutex
	violations []report.Violation
}

// parseStream parses a scenario whose only stream has the given YAML fields.
func parseStream(t *testing.T, fields string) scenario.Stream {
	t.Helper()
	s, err := scenario.Read(strings.NewReader("name: t\nstreams: [{name: s, " + fields + "}]\nstages: [{name: s, for: 1s, rate: 1}]"))
	if err != nil {
		t.Fatal(err)
	}
	return s.Streams[0]
}

func newFixture(t *testing.T, server *fake.Server, fields string) *fixture {
	t.Helper()
	transport, stop := server.Start()
	target, err := drive.NewTarget(drive.TargetConfig{URL: fake.URL, Key: "key", Transport: transport, Timeout: 2 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	b := &fixture{server: server}
	start := time.Now()
	b.stream = drive.NewStream(&drive.StreamConfig{
		Stream: parseStream(t, fields), Target: target, Prefix: "lt-00000000-00-00-", Seed: 7,
		Clock: func() time.Duration { return time.Since(start) },
		Found: func(v report.Violation) {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.violations = append(b.violations, v)
		},
	})
	b.finish = sync.OnceFunc(func() {
		b.stream.Finish()
		if err := target.Close(); err != nil {
			t.Error(err)
		}
		transport.CloseIdleConnections()
		stop()
	})
	t.Cleanup(b.finish)
	return b
}

// run sends rate arrivals a second, and checks that the report accounts for each of them.
func (b *fixture) run(t *testing.T, rate float64, duration time.Duration) report.Stream {
	t.Helper()
	s := b.stream.Run(t.Context(), t.Context(), rate, duration)
	if s.Arrivals == 0 || s.Arrivals != s.Answered+s.Failed+s.Unstarted {
		t.Errorf("%d arrivals, want more than 0 and the sum of %d answered, %d failed and %d unstarted", s.Arrivals, s.Answered, s.Failed, s.Unstarted)
	}
	decided := int64(0)
	for _, n := range s.Decisions {
		decided += n
	}
	if decided != s.Answered || s.Service.Count() != s.Answered || s.Intended.Count() != s.Arrivals || s.Late.Count() != s.Arrivals {
		t.Errorf("%d answered, but decisions %v and %d service, %d intended and %d late samples; want a decision and service sample per answer, and the others per arrival", s.Answered, s.Decisions, s.Service.Count(), s.Intended.Count(), s.Late.Count())
	}
	return s
}

// callModes combines each way to send a claim with each way to handle a grant. "sdk" is the
// SDK's Claim and Complete, "do" is its Do, and "unary" and "batch" are plain RPCs.
// With "work: claim", the stream does not complete its grants.
var callModes = []string{
	"call: sdk", "call: sdk, work: claim", "call: sdk, handler_time: 30ms", "call: do", "call: do, handler_time: 30ms",
	"call: unary", "call: unary, work: claim", "call: unary, handler_time: 30ms", "call: batch", "call: batch, work: claim",
}

func TestEveryCallModeCompletesItsGrantsWithoutViolations(t *testing.T) {
	t.Parallel()
	for _, call := range callModes {
		t.Run(call, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b := newFixture(t, &fake.Server{}, call+", duplicates: {share: 0.4, lag: 200ms}, lease: 2s")
				s := b.run(t, 50, 1500*time.Millisecond)
				b.finish()
				if len(b.violations) > 0 || len(s.Errors) > 0 || s.Failed+s.Unstarted > 0 {
					t.Errorf("violations %+v, errors %v; want none, and no failed or unstarted arrivals", b.violations, s.Errors)
				}
				want := s.Decisions["GRANTED"]
				if strings.Contains(call, "work: claim") {
					want = 0
				}
				if s.Completed != want || s.Completion.Count() != want || s.Decisions["GRANTED"] < 25 {
					t.Errorf("%d grants and %d completions, want at least 25 and %d", s.Decisions["GRANTED"], s.Completed, want)
				}
				if want > 0 && (s.Replays == 0 || s.Replays != s.Decisions["DUPLICATE"]) || want == 0 && s.Decisions["IN_PROGRESS"] == 0 {
					t.Errorf("%d replays, decisions %v; want a replay per DUPLICATE, or IN_PROGRESS if nothing completes", s.Replays, s.Decisions)
				}
			})
		})
	}
}

// The handler takes 5 s and the lease lasts 2 s. The plain SDK calls do not extend the
// lease, so some of their completions are stale.
func TestOnlyDoExtendsTheLeaseOfASlowHandler(t *testing.T) {
	t.Parallel()
	for call, losesLease := range map[string]bool{"do": false, "sdk": true} {
		synctest.Test(t, func(t *testing.T) {
			b := newFixture(t, &fake.Server{}, "handler_time: 5s, lease: 2s, duplicates: {share: 0.5, lag: 10s}, call: "+call)
			s := b.run(t, 10, 10*time.Second)
			b.finish()
			if len(b.violations) > 0 {
				t.Errorf("%s: violations %+v, want none", call, b.violations)
			}
			if refused := s.Errors["complete: stale"] > 0; refused != losesLease || (b.server.Calls("Extend") == 0) != losesLease {
				t.Errorf("%s: errors %v, %d heartbeats; want stale completions and no heartbeats = %v", call, s.Errors, b.server.Calls("Extend"), losesLease)
			}
		})
	}
}

func TestEveryArrivalIsAccountedForWhenCallsFail(t *testing.T) {
	t.Parallel()
	broken := func(calls *atomic.Int64) func(context.Context, string) error {
		return func(ctx context.Context, _ string) error {
			switch n := calls.Add(1); {
			case n%5 == 0:
				return connect.NewError(connect.CodeInvalidArgument, "no")
			case n%7 == 0:
				return connect.NewError(connect.CodeUnavailable, "gone")
			case n%11 == 0:
				select { // longer than the client's timeout of 2 s
				case <-time.After(3 * time.Second):
				case <-ctx.Done():
					return ctx.Err()
				}
			}
			return nil
		}
	}
	for _, call := range callModes {
		t.Run(call, func(t *testing.T) {
			t.Parallel()
			bounds := "in_flight_max: 10, backlog_max: 20"
			if strings.Contains(call, "batch") {
				bounds = "batch_max: 5, senders: 3, backlog_max: 20"
			}
			synctest.Test(t, func(t *testing.T) {
				b := newFixture(t, &fake.Server{Before: broken(new(atomic.Int64))}, call+", duplicates: {share: 0.3}, "+bounds)
				s := b.run(t, 300, time.Second)
				b.finish()
				if len(b.violations) > 0 {
					t.Errorf("failed calls were reported as violations: %+v", b.violations)
				}
				if s.Failed == 0 || s.Unstarted == 0 || s.Answered == 0 || s.InFlightMost > 20 || s.InFlightMost == 0 {
					t.Errorf("answered %d, failed %d, unstarted %d, peak in flight %d; want some of each, and a peak of at most 20", s.Answered, s.Failed, s.Unstarted, s.InFlightMost)
				}
				failed := int64(0)
				for code, n := range s.Errors {
					if !strings.HasPrefix(code, "complete: ") {
						failed += n
					}
				}
				if failed != s.Failed {
					t.Errorf("%d claims failed, but the claim errors in %v have a different sum", s.Failed, s.Errors)
				}
			})
		})
	}
}

// This is coordinated omission. With one call in flight, a stall of a second slows only
// one call, but delays every arrival that comes due meanwhile. Intended latency counts
// from the due time, and service latency from the send.
func TestIntendedLatencyShowsAStallThatServiceLatencyHides(t *testing.T) {
	t.Parallel()
	for _, call := range []string{"call: unary, in_flight_max: 1", "call: sdk, in_flight_max: 1", "call: batch, senders: 1, batch_max: 1"} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			stall := sync.OnceFunc(func() { time.Sleep(time.Second) })
			// Gap is the time that the server needs for each claim.
			b := newFixture(t, &fake.Server{Gap: 100 * time.Microsecond, Before: func(context.Context, string) error {
				if time.Since(start) > time.Second {
					stall()
				}
				return nil
			}}, call)
			s := b.run(t, 50, 5*time.Second)
			intended, service := s.Intended.Quantile(0.9), s.Service.Quantile(0.9)
			if intended < 250*time.Millisecond || intended > 1100*time.Millisecond || service > 20*time.Millisecond {
				t.Errorf("%s: p90 intended %v, service %v; want 250ms to 1.1s, and at most 20ms", call, intended, service)
			}
			if late := s.Late.Max(); late > 10*time.Millisecond {
				t.Errorf("%s: the generator was %v late, want at most 10ms", call, late)
			}
			var sum drive.Second
			sum.Tally = drive.NewTally()
			if waiting := b.stream.AddInterval(&sum); waiting != 0 || sum.Answered != s.Answered || sum.Arrivals != s.Arrivals ||
				sum.Intended.Quantile(0.9) != intended || sum.Service.Count() != s.Service.Count() {
				t.Errorf("%s: the interval has %d of %d answers and %d waiting; want the stage's totals and none waiting", call, sum.Answered, s.Answered, waiting)
			}
		})
	}
}

// The server can take 100 calls a second and gets 200. The excess waits in the backlog,
// overflows it, or is dropped when the stage ends.
func TestOverloadIsReportedAndDoesNotReachTheNextStage(t *testing.T) {
	t.Parallel()
	for _, call := range []string{"call: unary, in_flight_max: 10", "call: batch, senders: 2, batch_max: 5"} {
		synctest.Test(t, func(t *testing.T) {
			b := newFixture(t, &fake.Server{Gap: 10 * time.Millisecond}, call+", work: claim, backlog_max: 150")
			s := b.run(t, 200, 4*time.Second)
			// Of the 800 arrivals, the server can answer 400 within the stage's 4 s. Up to 20 more are
			// answered after its end: the 10 in flight, and one more round of calls. The rest never start.
			if s.InTime < 370 || s.InTime > 400 || s.Answered-s.InTime > 20 || s.Answered-s.InTime < 11 {
				t.Errorf("%s: %d of %d answers are in time, want 370 to 400 in time and 11 to 20 late", call, s.InTime, s.Answered)
			}
			if s.InFlightMost != 10 || s.Unstarted < 330 || s.Intended.Max() < time.Second {
				t.Errorf("%s: peak in flight %d, %d unstarted, max intended latency %v; want 10, at least 330 and at least 1s", call, s.InFlightMost, s.Unstarted, s.Intended.Max())
			}
			again := b.run(t, 50, time.Second)
			if again.Unstarted > 0 || again.Intended.Max() > 200*time.Millisecond {
				t.Errorf("%s: next stage has %d unstarted and max intended latency %v, want 0 and at most 200ms", call, again.Unstarted, again.Intended.Max())
			}
		})
	}
}

// The fake server responds about another event, grants an event twice, or replays a
// different result.
func TestIncorrectServerResponsesAreReportedAsViolations(t *testing.T) {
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
				b := newFixture(t, &fake.Server{Twice: tt.twice, OtherBytes: tt.otherBytes, OtherEvent: tt.otherEvent}, call+", duplicates: {share: 0.5, lag: 1s}")
				b.run(t, 40, 2*time.Second)
				b.finish()
				if !slices.ContainsFunc(b.violations, func(v report.Violation) bool {
					return v.Rule == rule && v.Stream == "s" && strings.HasPrefix(v.EventID, "lt-00000000-00-00-") && v.At > 0
				}) {
					t.Errorf("%s: none of %d violations is of rule %q with its stream, event ID and time", call, len(b.violations), rule)
				}
			})
		}
	}
}

func TestStaleCompletionCountsAsAnError(t *testing.T) {
	t.Parallel()
	for _, call := range []string{"sdk", "do", "unary", "batch"} {
		synctest.Test(t, func(t *testing.T) {
			b := newFixture(t, &fake.Server{Stale: true}, "duplicates: {share: 0.3}, call: "+call)
			s := b.run(t, 100, time.Second)
			b.finish()
			if s.Completed != 0 || s.Errors["complete: stale"] != s.Decisions["GRANTED"] || len(b.violations) > 0 {
				t.Errorf("%s: %d completions, errors %v, violations %+v; want only a stale error for each grant", call, s.Completed, s.Errors, b.violations)
			}
		})
	}
}

// The first context stops new arrivals after 1 s. The second cancels the handlers in
// flight after 3 s.
func TestCanceledRunStopsSendingAndDrainsUntilItsDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, &fake.Server{}, "call: do, handler_time: 1h")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		drain, stop := context.WithTimeout(t.Context(), 3*time.Second)
		defer stop()
		start := time.Now()
		s := b.stream.Run(ctx, drain, 100, time.Minute)
		if took := time.Since(start); took < 3*time.Second || took > 4*time.Second {
			t.Errorf("Run took %v, want 3s to 4s", took)
		}
		if s.Arrivals < 50 || s.Arrivals > 150 || s.Arrivals != s.Answered || s.Completed != 0 || s.Errors["complete: deadline_exceeded"] != s.Answered {
			t.Errorf("%d arrivals, %d answered, %d completed, errors %v; want about 100, all answered, and every completion timed out", s.Arrivals, s.Answered, s.Completed, s.Errors)
		}
	})
}

func TestLongStageKeepsOnlyRecentEventsInMemory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t, &fake.Server{}, "call: batch, work: claim, batch_max: 500, linger: 1s, duplicates: {share: 0.2, lag: 5s}")
		s := b.run(t, 10, 10*time.Minute)
		// About 6,000 arrivals bring about 4,800 new events. Known counts whole chunks of 1,024
		// events, so the bound allows three chunks.
		if known := b.stream.Known(); known > 3100 || s.Arrivals < 5500 {
			t.Errorf("%d events are in memory after %d arrivals, want at most 3100 after at least 5500", known, s.Arrivals)
		}
	})
}

// IdleRate measures how fast this machine generates arrivals without a server.
func TestIdleRateIsPlausible(t *testing.T) {
	t.Parallel()
	s := parseStream(t, "call: sdk")
	if rate := drive.IdleRate(&s); rate < 1000 || rate > 1e9 {
		t.Errorf("IdleRate = %v arrivals a second, want 1e3 to 1e9", rate)
	}
}

func TestTargetNeedsAValidURLAndAPIKey(t *testing.T) {
	t.Parallel()
	if _, err := drive.NewTarget(drive.TargetConfig{URL: "::", Key: "k"}); err == nil {
		t.Error("NewTarget accepted an invalid URL")
	}
	synctest.Test(t, func(t *testing.T) {
		transport, stop := (&fake.Server{Key: "good", Labels: []string{"loadtest"}}).Start()
		defer stop()
		for key, wantErr := range map[string]string{"good": "", "bad": "the API key is missing"} {
			target, err := drive.NewTarget(drive.TargetConfig{URL: fake.URL, Key: key, Transport: transport})
			if err != nil {
				t.Fatal(err)
			}
			p, err := target.Policy(t.Context(), "loadtest")
			if wantErr == "" && (err != nil || len(p.Labels) != 1) || wantErr != "" && !strings.Contains(fmt.Sprint(err), wantErr) {
				t.Errorf("%s key: labels %v, error %v; want error %q, or one label if that is empty", key, p.Labels, err, wantErr)
			}
			if err := errors.Join(target.Close()); err != nil {
				t.Error(err)
			}
		}
	})
}
