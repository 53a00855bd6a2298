package idem

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"time"
	"uuid"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// The default names of the headers that clients read and write.
const (
	HeaderKey      = "Idempotency-Key"
	HeaderReplayed = "Idempotent-Replayed"
)

const (
	attemptsDefault = 5
	delayDefault    = 200 * time.Millisecond
	delayMaxDefault = 10 * time.Second
)

// Retry has the fields of idemhttp.Retry, which documents them.
type Retry struct {
	Attempts       int
	Delay          time.Duration
	DelayMax       time.Duration
	AttemptTimeout time.Duration
}

// Check rejects invalid settings.
func (r Retry) Check() error {
	if r.Attempts < 0 || r.Delay < 0 || r.DelayMax < 0 || r.AttemptTimeout < 0 {
		return errors.New("idemhttp: the fields of Retry must not be negative")
	}
	return nil
}

// Next returns the delay before the next attempt, after the given number have failed and the server
// has asked for at least `after`. It returns false if the caller should give up.
func (r Retry) Next(ctx context.Context, failed int, after time.Duration) (time.Duration, bool) {
	limit := cmp.Or(r.DelayMax, delayMaxDefault)
	delay := max(after, backoff.EqualJitter(cmp.Or(r.Delay, delayDefault), limit, failed-1, rand.Float64()))
	deadline, bounded := ctx.Deadline()
	late := ctx.Err() != nil || bounded && time.Until(deadline) <= delay
	return delay, failed < cmp.Or(r.Attempts, attemptsDefault) && delay <= limit && !late
}

type keyKey struct{}

// WithKey returns a context for which [Key] returns key.
func WithKey(ctx context.Context, key string) context.Context {
	return context.WithValue(ctx, keyKey{}, key)
}

// Key returns the context's key, or else a new one. An empty key is returned as it is, so that the
// server refuses it: a new key in its place could repeat the operation.
func Key(ctx context.Context) string {
	if key, ok := ctx.Value(keyKey{}).(string); ok {
		return key
	}
	return uuid.New().String()
}
