package reliability_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"
	"uuid"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// attemptCounts are the numbers of concurrent attempts to test.
var attemptCounts = []int{2, 3, 8, 16, 33, 64}

// The other attempts get IN_PROGRESS, and the winner's result once it has completed. A record
// call claims and completes in one step, so there the others get DUPLICATE at once.
func TestConcurrentClaimsGetExactlyOneGrant(t *testing.T) {
	t.Parallel()
	p := newHost(t).start()
	for name, claim := range map[string]claimer{
		"generated client":      viaGeneratedClient(p, false),
		"generated, one batch":  viaOneBatch(p),
		"generated, record":     viaGeneratedClient(p, true),
		"SDK, batching":         viaSDK(p.sdk(nil), false),
		"SDK, batching, record": viaSDK(p.sdk(nil), true),
		"SDK, no batching":      viaSDK(p.sdk(nil, warifu.WithBatching(warifu.Batching{ItemsMax: 1, Senders: 64})), false),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			client, _ := p.dial(nil)
			for _, n := range attemptCounts {
				for _, consumer := range []string{regrantConsumer, holdConsumer} {
					for round := range quickOrSoak(1, 16) {
						race := &claimRace{t: t, client: client, key: op{consumer: consumer, event: fmt.Sprintf("%s %d %d", name, n, round)}}
						race.run(n, claim)
					}
				}
			}
		})
	}
}

// claimer sends all operations at the same time.
type claimer func(*testing.T, []op) []reply

// claimRace is many attempts that claim one key at once.
type claimRace struct {
	t      *testing.T
	client claimClient
	key    op
}

func (race *claimRace) run(n int, claim claimer) {
	race.t.Helper()
	ops := make([]op, n)
	for i := range ops {
		ops[i] = race.key
		ops[i].attempt, ops[i].body = uuid.New().String(), fmt.Sprint("result of ", i)
	}
	replies := claim(race.t, ops)
	winner, counts := -1, map[string]int{}
	for i, r := range replies {
		counts[r.verdict]++
		if r.verdict == "GRANTED" {
			winner = i
		}
	}
	if winner < 0 {
		race.t.Fatalf("%d claims of one key got %v, want one GRANTED", n, counts)
	}
	loser := "IN_PROGRESS"
	if replies[winner].recorded {
		loser = "DUPLICATE"
	}
	if counts["GRANTED"] != 1 || counts[loser] != n-1 {
		race.t.Fatalf("%d claims of one key got %v, want one GRANTED and the rest %s", n, counts, loser)
	}
	race.checkReplays(ops, replies, winner)
}

// checkReplays completes the winner's attempt. Every attempt must then get its result.
func (race *claimRace) checkReplays(ops []op, replies []reply, winner int) {
	race.t.Helper()
	won := ops[winner]
	for i, r := range replies {
		if r.verdict == "DUPLICATE" && (r.body != won.body || r.own) {
			race.t.Errorf("claim %d was replayed %q, want the winner's %q, not marked as its own", i, r.body, won.body)
		}
	}
	if !replies[winner].recorded {
		won.kind, won.fence = completeCall, replies[winner].fence
		if r := race.send(won); r.verdict != "OK" {
			race.t.Fatalf("the winner's completion = %+v, want OK", r)
		}
	}
	for i, o := range ops {
		o.kind = claimCall
		if r := race.send(o); r.verdict != "DUPLICATE" || r.body != won.body || r.own != (i == winner) {
			race.t.Fatalf("claim %d after the completion = %+v, want DUPLICATE with the winner's result", i, r)
		}
	}
}

func (race *claimRace) send(o op) reply {
	race.t.Helper()
	r, err := resendShed(race.t.Context(), func() (reply, error) { return send(race.t.Context(), race.client, o) })
	if err != nil {
		race.t.Fatal(err)
	}
	return r
}

// resendShed repeats a call that the server shed, which it does on a busy machine.
func resendShed(ctx context.Context, call func() (reply, error)) (reply, error) {
	for try := 0; ; try++ {
		r, err := call()
		shed := err == nil && r.verdict == notApplied || errors.Is(err, warifu.ErrOverloaded)
		if !shed || try == 100 || backoff.Sleep(ctx, backoff.Exponential(10*time.Millisecond, time.Second, try)) != nil {
			return r, err
		}
	}
}

// callConcurrently calls f for each operation at the same moment.
func callConcurrently(t *testing.T, ops []op, f func(context.Context, op) (reply, error)) []reply {
	t.Helper()
	replies := make([]reply, len(ops))
	start := make(chan struct{})
	var all sync.WaitGroup
	for i, o := range ops {
		all.Go(func() {
			<-start
			var err error
			if replies[i], err = resendShed(t.Context(), func() (reply, error) { return f(t.Context(), o) }); err != nil {
				t.Error(err)
			}
		})
	}
	close(start)
	all.Wait()
	return replies
}

func viaGeneratedClient(p *process, record bool) claimer {
	client, _ := p.dial(nil)
	return func(t *testing.T, ops []op) []reply {
		t.Helper()
		return callConcurrently(t, ops, func(ctx context.Context, o op) (reply, error) {
			if record {
				o.kind = recordCall
			}
			return send(ctx, client, o)
		})
	}
}

// viaOneBatch sends all claims in one request, which the server decides in order.
func viaOneBatch(p *process) claimer {
	client, _ := p.dial(nil)
	return func(t *testing.T, ops []op) []reply {
		t.Helper()
		var replies []reply
		_, err := resendShed(t.Context(), func() (_ reply, err error) {
			if replies, err = sendBatch(t.Context(), client, ops); err != nil {
				return reply{}, err
			}
			return replies[0], nil
		})
		if err != nil {
			t.Fatal(err)
		}
		if replies[0].verdict != "GRANTED" {
			t.Errorf("replies = %+v, want the first item granted", replies)
		}
		return replies
	}
}

func viaSDK(c *warifu.Client, record bool) claimer {
	return func(t *testing.T, ops []op) []reply {
		t.Helper()
		return callConcurrently(t, ops, func(ctx context.Context, o op) (reply, error) {
			e, withAttempt := warifu.Event{Consumer: o.consumer, ID: o.event}, warifu.WithAttemptID(o.attempt)
			var answer warifu.Claim
			var err error
			if record {
				answer, err = c.Record(ctx, e, warifu.Completion{Body: []byte(o.body), ContentType: "text/plain"}, withAttempt, warifu.WithLease(leaseLength))
			} else {
				answer, err = c.Claim(ctx, e, withAttempt, warifu.WithLease(leaseLength))
			}
			return reply{
				verdict: answer.Decision.String(), fence: answer.Grant.Fence, number: answer.Grant.Attempt,
				recorded: answer.Grant.Recorded, own: answer.OwnAttempt, body: abbreviate(string(answer.Stored.Body)),
			}, err
		})
	}
}
