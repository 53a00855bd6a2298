package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
)

// ReplayOptions selects the dead letters for [Consumer.Replay].
type ReplayOptions struct {
	// Reasons selects messages by why they were dead-lettered. Default: all. The empty reason
	// selects dead letters without [HeaderReason].
	Reasons []Reason
	// Limit is the maximum number of dead letters to handle. Default: no limit.
	Limit int
}

// ReplayResult counts what [Consumer.Replay] did.
type ReplayResult struct {
	Replayed int // handled, skipped or found to be duplicates
	Failed   int // dead-lettered again
	Parked   int // parked, because the event is in doubt
	Kept     int // put back unhandled: not selected by Reasons, or close to the broker's delivery limit
}

var errReplayEnded = errors.New("no more dead letters")

type replay struct {
	reasons []Reason
	left    int // how many more dead letters to handle; owned by the fetching goroutine
	kept    atomic.Int64
}

// Replay passes the current dead letters to the handler, as Run does with messages, and then
// returns. It does not republish them to the original queue or topic, so other consumer groups are
// unaffected. It can run concurrently with Run.
//
// If ctx ends or the broker connection fails, Replay waits for running handlers and returns the
// error with the counts so far. The other dead letters stay, so it is safe to call again.
//
// Replay has no retry period. It puts a message back after MaxAttempts failures. Give each consumer
// its own dead-letter destination, and permission to read it.
//
//   - Each interruption uses a delivery. Near a delivery limit, Replay puts the dead letter back
//     and logs a warning, and later ones overtake it. Replay again.
//   - A [ReasonCrashed] dead letter can kill the replay, so leave it out until the cause is
//     fixed. After a crash in the handler, the next replay puts it back without a run and counts it as
//     Failed. The replay after that runs it.
//   - After a replay is killed, JetStream, SQS and Redis hide its unfinished messages until their
//     acknowledgement timeout. Wait for that, or the next replay misses them.
//   - A [Service] handler does not run for a dead letter that has lost a broker-assigned ID
//     together with [HeaderIdentity].
func (c *Consumer) Replay(ctx context.Context, opts ReplayOptions) (ReplayResult, error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	own := &Consumer{cfg: c.cfg}
	// Do not stop after many messages without an ID, or pause after many handler failures. Both are
	// normal for dead letters, and a message that fails is only dead-lettered again. It has had its
	// retry period, too.
	own.cfg.MaxMissingIDs, own.cfg.MaxPause, own.cfg.RetryPeriod = -1, -1, 0
	own.cfg.SingleActive, own.cfg.UnorderedAcrossWorkers = nil, true // a dead letter has lost its place
	l := newLoop(ctx, own, stop, Subscription{MaxInFlight: c.cfg.inFlight(), DeadLetters: true})
	l.replay = &replay{reasons: opts.Reasons, left: cmp.Or(opts.Limit, math.MaxInt)}
	var err error
	switch l.settings, l.policy, err = own.check(ctx); {
	case opts.Limit < 0:
		err = ConfigError("Limit must not be negative")
	case err != nil:
	case !l.settings.Replay:
		err = ConfigError("the broker adapter cannot read dead letters; upgrade it")
	default:
		l.consume(ctx)
		err = context.Cause(ctx)
	}
	s := own.Stats()
	result := ReplayResult{
		Replayed: int(l.accepted.Load() + s.Skipped), Failed: int(s.DeadLettered), Parked: int(s.Parked), Kept: int(l.replay.kept.Load()),
	}
	if errors.Is(err, errReplayEnded) {
		return result, nil
	}
	return result, fmt.Errorf("consumer %s: replay: %w", c.cfg.Name, err)
}

// selects reports whether a dead letter has one of the reasons.
func (r *replay) selects(m *Message) bool {
	return len(r.reasons) == 0 || slices.Contains(r.reasons, Reason(m.Header(HeaderReason)))
}
