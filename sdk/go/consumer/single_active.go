package consumer

import (
	"context"
	"errors"
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/observe"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// SingleActive keeps one worker active on a source, so that the order of each key holds across workers and
// rolling deploys. The other workers stand by: they fetch nothing, and pass [Consumer.Health]. A worker that
// takes over gets back the unacknowledged messages before any newer one. Set it on all workers of the source.
//
// The active worker holds a Warifu lease of 10 s. If it cannot renew that, it stops as for a deploy, and stands by.
type SingleActive struct {
	// Client holds the lease. It can be the handler's. A worker with an [Inbox] needs one too.
	Client *warifu.Client
}

// activeTerm is a worker's time as the active one.
type activeTerm struct {
	lost <-chan struct{} // closed when another worker may take over
	end  func()          // lets it take over; called once, after the sessions have closed
}

const (
	resignAfter = 45 * time.Second
	// resignedPause lets a standby win the next election.
	resignedPause = 2 * time.Second
)

var errTermLost = errors.New("the worker is no longer the active one")

// checkSingleActive refuses a set-up in which the option could not keep the order.
func (c *Config) checkSingleActive(s *Settings, p *warifu.Policy) error {
	switch {
	case c.SingleActive == nil:
	case s.Order == OrderNone:
		return ConfigError("SingleActive cannot keep an order that the source does not have; on SQS, use a FIFO queue")
	case c.SingleActive.Client == nil:
		return ConfigError("SingleActive elects a worker with a lease on a Warifu server; set SingleActive.Client, " +
			"or replace the option with UnorderedAcrossWorkers: true if workers never overlap")
	case observe.On(c.SingleActive.Client):
		return ConfigError("SingleActive.Client cannot hold a lease in observe mode; give it a client of its own")
	case p.OnUnavailable == warifu.FailOpen:
		return ConfigError("SingleActive needs a Warifu lease, so the consumer cannot fail open; use FAIL_CLOSED")
	}
	return nil
}

// consumeWhileActive stands by until this worker is elected, and then consumes until it stops or loses its term.
func (l *loop) consumeWhileActive(ctx context.Context) {
	l.cfg.Logger.InfoContext(ctx, "warifu: standing by")
	if l.resigned {
		_ = backoff.Sleep(ctx, resignedPause)
	}
	term, elected := l.awaitTerm(ctx)
	if !elected {
		return
	}
	defer term.end()
	l.cfg.Logger.InfoContext(ctx, "warifu: this worker is active")
	l.standby.Store(false)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	watcher.Go(func() {
		if cause := l.awaitEndOfTerm(ctx, term); cause != "" {
			l.cfg.Logger.WarnContext(ctx, "warifu: this worker is no longer active, and returns its messages", "cause", cause)
			l.stop(errTermLost)
		}
	})
	l.consume(ctx)
}

// awaitEndOfTerm returns why the term ends, or "" if the worker stops. A worker that cannot work resigns, because a
// standby may be able to. It does so once for each outage, because every term uses a delivery of the held messages.
func (l *loop) awaitEndOfTerm(ctx context.Context, term activeTerm) (cause string) {
	source := l.subscribers[0]
	for workedAt := time.Now(); ; {
		select {
		case <-term.lost:
			return "it has lost the election"
		case <-ctx.Done():
			return ""
		case <-time.After(watchInterval):
		}
		if l.accepted.Load() > 0 {
			l.resigned = false
		}
		if !source.disconnected.Load() && source.window.addPaused(0) == 0 {
			workedAt = time.Now()
		} else if !l.resigned && time.Since(workedAt) >= resignAfter {
			l.resigned = true
			return "it cannot fetch or claim messages"
		}
	}
}

func (l *loop) awaitTerm(ctx context.Context) (_ activeTerm, elected bool) {
	for n := 0; ; n++ {
		term, err := l.awaitLease(ctx)
		if err == nil {
			return term, true
		}
		l.afterOutage = true
		if !l.awaitRetry(ctx, "elect", err, n) {
			return activeTerm{}, false
		}
	}
}
