package sealed

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// NoticeEvery is the minimum interval between log messages about omitted results with the same
// cause. Stats counts every occurrence.
const NoticeEvery = time.Minute

// cause is the reason why a result's body was omitted.
type cause uint8

const (
	unavailable cause = iota
	damaged
	unkept
	causes
)

const (
	textUnavailable = "duplicates are returned without their results, because the data keys are unavailable"
	textDamaged     = "duplicates are returned without their results, because the results are corrupt or were modified and cannot be decrypted"
	textUnkept      = "events are completed but their results are lost, because no data key is available to encrypt them"
)

// omissionLog logs each cause at most once per NoticeEvery. A nil logger disables it.
type notices struct {
	logger *slog.Logger
	clock  func() time.Time

	mu struct {
		sync.Mutex
		next  [causes]time.Time
		quiet [causes]int64 // occurrences since the last message
	}
}

// report logs an omitted result, unless its cause was logged recently.
func (n *notices) note(ctx context.Context, why cause, key *claim.Key, err error) {
	if n.logger == nil {
		return
	}
	quiet, say := n.due(why)
	if !say {
		return
	}
	about := []any{
		slog.Int64("tenant", int64(key.Tenant)), slog.String("consumer", key.Consumer),
		slog.Int64("others_before", quiet), slog.Any("error", err),
	}
	switch why {
	case unavailable:
		n.logger.WarnContext(ctx, textUnavailable, about...) // only a warning, because it may be temporary
	case damaged:
		n.logger.ErrorContext(ctx, textDamaged, about...)
	case unkept:
		n.logger.ErrorContext(ctx, textUnkept, about...)
	case causes:
	}
}

func (n *notices) due(why cause) (quiet int64, say bool) {
	now := n.clock()
	n.mu.Lock()
	defer n.mu.Unlock()
	if now.Before(n.mu.next[why]) {
		n.mu.quiet[why]++
		return 0, false
	}
	quiet, n.mu.quiet[why], n.mu.next[why] = n.mu.quiet[why], 0, now.Add(NoticeEvery)
	return quiet, true
}
