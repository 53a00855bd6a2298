package consumer

import (
	"context"
	"errors"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/delivery"
)

// A failing message that keeps its place holds up its key for the whole retry period, and then other keys
// once the window is full. The loop names the one that holds up most, and watches its record, so that an
// operator can end the wait.

const (
	resolveCheckInterval = 4 * time.Second
	// blockedWarnAt is the number of followers from which the loop warns, although it still fetches.
	blockedWarnAt = 256
)

// blocker returns the failing job with the most followers. One without followers counts only if the window is full.
func (w *window) blocker() (first *job, followers int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.blockerLocked()
}

func (w *window) blockerLocked() (first *job, followers int) {
	full := w.free() <= 0
	for j := range w.failing {
		n := len(w.lanes[w.laneOf(j)]) - 1
		older := first != nil && n == followers && j.dueAt.Before(first.dueAt)
		if n > followers || older || first == nil && full {
			first, followers = j, n
		}
	}
	return first, followers
}

func (w *window) addFailing(j *job) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.failing[j] = struct{}{}
}

// watchBlocker is the watchdog's part. It warns when another job blocks, and then every warnAfterMax.
func (s *subscriber) watchBlocker(ctx context.Context) {
	j, followers := s.window.blocker()
	if s.blocking.Swap(j) != j {
		s.blockingWarnAt = time.Now().Add(blockAfter)
	}
	free, _ := s.window.capacity(nil)
	if j == nil || time.Now().Before(s.blockingWarnAt) || followers < blockedWarnAt && !s.window.full() {
		return
	}
	s.blockingWarnAt = time.Now().Add(warnAfterMax)
	fix := "make Skip select the message, and restart the worker"
	if s.client.Load() != nil {
		fix = s.cfg.claimsCommand("resolve --unfinished --outcome REJECTED --reason 'blocks later messages'", *j.eventID.Load())
	}
	j.log().WarnContext(ctx, "warifu: message blocks later ones", "followers", followers, "fetching", free > 0, "fix", fix)
}

// waitWatched is a wait that also ends when the job blocks most and its event is completed.
func (j *job) waitWatched(d time.Duration) delivery.InputKind {
	j.window.addFailing(j)
	for end := time.Now().Add(d); ; {
		kind := j.wait(j.stopping.Done(), min(time.Until(end), resolveCheckInterval), nil)
		if kind == delivery.Interrupted || time.Until(end) <= 0 {
			return kind
		}
		if j.blocking.Load() == j && j.isCompleted() {
			return delivery.Resolved
		}
	}
}

func (j *job) isCompleted() bool {
	client := j.client.Load()
	if client == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(j.stopping, resolveCheckInterval)
	defer cancel()
	_, err := client.Extend(ctx, warifu.Grant{Consumer: j.cfg.Name, EventID: j.identity.ID, AttemptID: strangerAttempt, Fence: 1}, 0)
	call, ok := errors.AsType[*warifu.Error](err)
	return ok && call.State == warifu.StateCompleted
}
