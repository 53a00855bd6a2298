package leasejob

import (
	"context"
	"fmt"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Registry is the part of registry.Registry that stores leases.
type Registry interface {
	Lease(ctx context.Context, name, owner string, ttl time.Duration) (registry.Lease, bool, error)
	SaveCursor(ctx context.Context, name string, fence claim.Fence, cursor []byte) (bool, error)
	Unlease(ctx context.Context, name string, fence claim.Fence) error
}

// Lease is one server's handle on a named registry lease, which lets only one server at a time run
// a background job. It is not safe for concurrent use.
type Lease struct {
	Registry       Registry
	Name           string
	Owner          string        // unique to this process
	TTL            time.Duration // how long other servers wait if this one crashes
	ReleaseTimeout time.Duration // 0 means no timeout

	fence claim.Fence // from the last successful Acquire
}

// State is the result of [Lease.Acquire].
type State struct {
	Held bool // false if another server holds the lease
	// New is true if the lease was acquired rather than renewed. Another server may have
	// advanced the job, so the caller must resume from Cursor, the last saved progress.
	New    bool
	Cursor []byte
}

// Acquire acquires the lease for TTL, or renews it if this server already holds it.
func (l *Lease) Acquire(ctx context.Context) (State, error) {
	stored, held, err := l.Registry.Lease(ctx, l.Name, l.Owner, l.TTL)
	if err != nil {
		return State{}, fmt.Errorf("acquire lease %s: %w", l.Name, err)
	}
	if !held || stored.Fence == l.fence {
		return State{Held: held}, nil
	}
	l.fence = stored.Fence
	return State{Held: true, New: true, Cursor: stored.Cursor}, nil
}

// Save stores the job's progress with the lease. It stores nothing and returns false if
// another server has taken over.
func (l *Lease) Save(ctx context.Context, cursor []byte) (held bool, err error) {
	if held, err = l.Registry.SaveCursor(ctx, l.Name, l.fence, cursor); err != nil {
		return false, fmt.Errorf("save progress with lease %s: %w", l.Name, err)
	}
	return held, nil
}

// Release frees the lease, so that the next server need not wait for it to expire.
// It works even if ctx is done.
func (l *Lease) Release(ctx context.Context) error {
	ctx, cancel := l.releaseContext(ctx)
	defer cancel()
	return l.release(ctx)
}

// SaveAndRelease is like Release, but first saves the job's progress.
func (l *Lease) SaveAndRelease(ctx context.Context, cursor []byte) error {
	ctx, cancel := l.releaseContext(ctx)
	defer cancel()
	if _, err := l.Save(ctx, cursor); err != nil {
		return err
	}
	return l.release(ctx)
}

func (l *Lease) release(ctx context.Context) error {
	if err := l.Registry.Unlease(ctx, l.Name, l.fence); err != nil {
		return fmt.Errorf("release lease %s: %w", l.Name, err)
	}
	return nil
}

func (l *Lease) releaseContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx = context.WithoutCancel(ctx); l.ReleaseTimeout == 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, l.ReleaseTimeout)
}
