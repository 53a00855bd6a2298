package sealed

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// NoticeEvery is the minimum interval between log messages about results that were omitted because
// they could not be encrypted or decrypted. It applies to each cause separately. Stats still counts
// every omitted result.
const NoticeEvery = time.Minute

// cause is the reason why a result's body was omitted.
type cause uint8

const (
	causeUnavailable cause = iota
	causeCorrupt
	causeNotStored
	causeCount
)

const (
	textUnavailable = "duplicates are returned without their results, because the data keys are unavailable"
	textDamaged     = "duplicates are returned without their results, because the results are corrupt or were modified and cannot be decrypted"
	textNotStored   = "events are completed but their results are lost, because no data key is available to encrypt them"
)

// omissionLog logs each cause at most once per NoticeEvery. A nil logger disables it.
type omissionLog struct {
	logger *slog.Logger
	clock  func() time.Time

	mu struct {
		sync.Mutex
		next       [causeCount]time.Time
		suppressed [causeCount]int64 // occurrences since the last message
	}
}

func (l *omissionLog) report(ctx context.Context, reason cause, key *claim.Key, err error) {
	if l.logger == nil {
		return
	}
	suppressed, ok := l.due(reason)
	if !ok {
		return
	}
	attrs := []any{
		slog.Int64("tenant", int64(key.Tenant)), slog.String("consumer", key.Consumer),
		slog.Int64("others_before", suppressed), slog.Any("error", err),
	}
	switch reason {
	case causeUnavailable:
		l.logger.WarnContext(ctx, textUnavailable, attrs...) // only a warning, because it may be temporary
	case causeCorrupt:
		l.logger.ErrorContext(ctx, textDamaged, attrs...)
	case causeNotStored:
		l.logger.ErrorContext(ctx, textNotStored, attrs...)
	case causeCount:
	}
}

func (l *omissionLog) due(reason cause) (suppressed int64, ok bool) {
	now := l.clock()
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Before(l.mu.next[reason]) {
		l.mu.suppressed[reason]++
		return 0, false
	}
	suppressed, l.mu.suppressed[reason], l.mu.next[reason] = l.mu.suppressed[reason], 0, now.Add(NoticeEvery)
	return suppressed, true
}
