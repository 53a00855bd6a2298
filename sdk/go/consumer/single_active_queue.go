package consumer

import (
	"context"
	"fmt"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// RabbitMQ returns a worker's messages only when its connection closes. The active worker therefore subscribes only
// to a vacant queue, also after it has lost a connection of its own. Two readings mislead:
//
//   - A quorum queue reports no consumers and no messages while its leader is missing or slow. Only a reading with
//     messages is certain, and an empty queue loses nothing by the wait.
//   - It counts the consumers of a dead node until that node is back, although it has returned their messages.
//     Only time tells them from a frozen worker's.

const (
	// vacancyWait outlasts a silent connection. RabbitMQ closes one within three heartbeat timeouts, which are 60 s by default.
	vacancyWait = 3 * time.Minute
	vacancyPoll = 250 * time.Millisecond
)

// awaitVacancy returns nil once no earlier connection can hold messages of the source. A call after an error
// continues the same wait.
func (s *subscriber) awaitVacancy(ctx context.Context) error {
	if !s.SingleActive || s.settings.WatchQueue == nil {
		return nil
	}
	if s.vacantAt.IsZero() {
		s.vacantAt = time.Now().Add(max(vacancyWait, s.cfg.DrainTimeout+closeGrace))
	}
	logged := false
	err := s.settings.WatchQueue(ctx, func(consumers, ready int) bool {
		s.disconnected.Store(false) // a standby could only wait too
		overdue := !time.Now().Before(s.vacantAt)
		switch {
		case consumers == 0 && (ready > 0 || overdue):
			return false
		case overdue:
			s.cfg.Logger.WarnContext(ctx, "warifu: subscribing although the queue has other consumers", "consumers", consumers,
				"fix", "restore or remove a broker node that is down, or stop the workers that lack SingleActive")
			return false
		case consumers > 0 && !logged:
			logged = true
			s.cfg.Logger.InfoContext(ctx, "warifu: waiting for the queue's other consumers", "at_most", time.Until(s.vacantAt).Round(time.Second))
		}
		return backoff.Sleep(ctx, vacancyPoll) == nil
	})
	if err != nil {
		return fmt.Errorf("count the queue's consumers: %w", err)
	}
	s.vacantAt = time.Time{}
	return ctx.Err()
}
