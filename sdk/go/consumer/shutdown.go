package consumer

import (
	"context"
	"log/slog"
	"regexp"
	"strings"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/hooks"
	"github.com/warifu/warifu/sdk/go/internal/shutdown"
)

// Supervisors kill a process 30 s after they tell it to stop. The steps of a shutdown therefore end
// at these times after the default DrainTimeout, or after a longer one.
const (
	completionsGrace = cancelGrace + 250*time.Millisecond
	brokerGrace      = cancelGrace + time.Second
	closeGrace       = brokerGrace + 500*time.Millisecond // for the client's Close, after Run

	drainTimeoutDefault = shutdown.Notice
)

var closeClientBy = hooks.CloseBy.(func(*warifu.Client, time.Time))

// beginShutdown sets the deadlines, and returns the function to call when the loop has stopped.
func (l *loop) beginShutdown() (end func()) {
	began, drain := time.Now(), max(l.cfg.DrainTimeout, drainTimeoutDefault)
	stopCompletions, stopBroker := l.completionDeadline.Set(drain+completionsGrace), l.brokerDeadline.Set(drain+brokerGrace)
	return func() {
		stopCompletions()
		stopBroker()
		// After a quick drain, Close has time enough. The client may also be in use for much longer.
		if client := l.client.Load(); client != nil && time.Since(began) > drainTimeoutDefault/2 {
			closeClientBy(client, began.Add(drain+closeGrace))
		}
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
	id := "EVENT_ID"
	if !j.cfg.HideEventIDs {
		id = shellQuote(j.identity.ID)
	}
	event := "-- " + j.cfg.Name + " " + id
	message, fix := "warifu: the shutdown interrupted a handler, whose effect may have happened", "warifu claims explain "+event
	switch {
	case !finished:
	case j.policy.Hold:
		message, fix = "warifu: a completion was not recorded, so its event may go in doubt", "warifu claims resolve --reason 'finished at shutdown' "+event
	default: // only an event in doubt can be resolved
		message = "warifu: a completion was not recorded, so its event may run again"
	}
	j.log().LogAttrs(ctx, slog.LevelError, message, slog.String("fix", fix)) //nolint:sloglint // one of three constant messages
}

var shellWord = regexp.MustCompile(`^[\w./:@=+-]+$`)

func shellQuote(s string) string {
	if shellWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
