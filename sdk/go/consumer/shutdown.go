package consumer

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/hooks"
	"github.com/warifu/warifu/sdk/go/shared/shutdown"
)

// Supervisors kill a process 30 s after they tell it to stop. The steps of a shutdown therefore end
// at these times after the default DrainTimeout, or after a longer one.
const (
	completionsGrace = cancelGrace + 250*time.Millisecond
	brokerGrace      = cancelGrace + time.Second
	closeGrace       = brokerGrace + 500*time.Millisecond // for the client's Close, after Run

	// batchCompletionsWait is how long a stopping batch worker waits for Warifu after its last handler. It may have
	// thousands of completions to park, for which the last seconds are not enough.
	batchCompletionsWait = 5 * time.Second

	drainTimeoutDefault = shutdown.Notice
)

var closeClientBy = hooks.Of(&warifu.Client{}).CloseBy

// beginShutdown sets the deadlines, and returns the function to call when the loop has stopped.
func (l *loop) beginShutdown() (end func()) {
	began, drain := time.Now(), max(l.cfg.DrainTimeout, drainTimeoutDefault)
	stopCompletions, stopBroker := l.completionDeadline.Set(drain+completionsGrace), l.brokerDeadline.Set(drain+brokerGrace)
	// The last seconds are for cancelled handlers. Without any, parking the unconfirmed completions needs them more.
	early := time.AfterFunc(drain, func() {
		if !l.inUserCode() {
			l.completionDeadline.Set(0)
		}
	})
	var idle heartbeat
	if busyAt := began; l.cfg.BatchSize > 1 {
		idle.start(time.Second, func() {
			if l.inUserCode() {
				busyAt = time.Now()
			} else if time.Since(busyAt) >= batchCompletionsWait {
				l.completionDeadline.Set(0)
			}
		})
	}
	return func() {
		idle.stop()
		early.Stop()
		stopCompletions()
		stopBroker()
		// After a quick drain, Close has time enough. The client may also be in use for much longer.
		if client := l.client.Load(); client != nil && time.Since(began) > drainTimeoutDefault/2 {
			closeClientBy(client, began.Add(drain+closeGrace), false)
		}
	}
}

func (l *loop) inUserCode() bool {
	return slices.ContainsFunc(l.subscribers, func(s *subscriber) bool {
		_, _, busy := s.window.slowestHandler(time.Now())
		return busy
	})
}

// awaitSubscriptions waits until they have ended. After the last deadline, only a hung function of the
// user's can hold one up. The loop then leaves it running, like a handler that it has abandoned.
func (l *loop) awaitSubscriptions(ctx context.Context, subscriptions *sync.WaitGroup) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		subscriptions.Wait()
	}()
	select {
	case <-ended:
	case <-l.brokerDeadline.Done():
	}
	select {
	case <-ended:
	case <-time.After((closeGrace - brokerGrace) / 2):
		l.cfg.Logger.WarnContext(ctx, "warifu: stopped without waiting for the broker, or for a configured function that hangs")
	}
}

// warnIfSlowerThanDrain tells the operator about a handler that a deploy would interrupt.
func (l *loop) warnIfSlowerThanDrain(ctx context.Context, j *job, running time.Duration) bool {
	if running <= l.cfg.DrainTimeout {
		return false
	}
	j.log().WarnContext(ctx, "warifu: a handler has run for longer than DrainTimeout, so a deploy would interrupt it", "drain_timeout", l.cfg.DrainTimeout,
		"fix", "raise DrainTimeout above the slowest handler, and the supervisor's stop timeout (terminationGracePeriodSeconds in Kubernetes) to 5 s more")
	return true
}

// reportUnfinished names an event whose effect the stopping worker leaves unrecorded.
func (j *job) reportUnfinished(ctx context.Context, finished bool) {
	fix := j.cfg.claimsCommand("resolve --unfinished --reason 'finished at shutdown'", j.identity.ID)
	switch {
	case !finished:
		explain := j.cfg.claimsCommand("explain", j.identity.ID)
		j.log().ErrorContext(ctx, "warifu: the shutdown interrupted a handler, whose effect may have happened", "fix", explain)
	case j.policy.Hold:
		j.log().ErrorContext(ctx, "warifu: a completion was not recorded, so its event may go in doubt", "fix", fix)
	default:
		j.log().ErrorContext(ctx, "warifu: a completion was not recorded, so its event may run again", "fix", fix)
	}
}

// claimsCommand returns the command line that applies a verb to an event.
func (c *Config) claimsCommand(verb, eventID string) string {
	id := "EVENT_ID"
	if !c.HideEventIDs {
		id = shellQuote(eventID)
	}
	var endOfFlags string // only where needed, because it keeps the operator from adding a flag
	if strings.HasPrefix(id, "-") || strings.HasPrefix(id, "'-") || strings.HasPrefix(c.Name, "-") {
		endOfFlags = "-- "
	}
	if verb == "explain" {
		return "warifu claims explain --consumer=" + c.Name + " " + endOfFlags + id
	}
	return "warifu claims " + verb + " " + endOfFlags + c.Name + " " + id
}

var shellWord = regexp.MustCompile(`^[\w./:@=+-]+$`)

func shellQuote(s string) string {
	if shellWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
