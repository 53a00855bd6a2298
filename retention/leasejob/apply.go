package leasejob

import (
	"context"
	"errors"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
)

// Apply makes up to applyTriesMax attempts. The delay starts at applyWait and doubles.
const (
	applyTriesMax = 5
	applyWait     = 100 * time.Millisecond
)

// Applier is the part of registry.Registry that Apply uses.
type Applier interface {
	Apply(ctx context.Context, c registry.Change) (registry.Applied, error)
}

// Apply writes a job's registry change. It retries while the registry is unavailable or the outcome
// is unknown. Retrying is safe, because the registry applies each change ID once.
func Apply(ctx context.Context, r Applier, sleep func(context.Context, time.Duration) error, c registry.Change) (registry.Applied, error) {
	for try, wait := 1, applyWait; ; try, wait = try+1, 2*wait {
		applied, err := r.Apply(ctx, c)
		retry := errors.Is(err, storage.ErrUnknown) || errors.Is(err, storage.ErrUnavailable)
		if !retry || try == applyTriesMax || sleep(ctx, wait) != nil {
			return applied, err
		}
	}
}
