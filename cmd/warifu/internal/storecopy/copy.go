// Package storecopy moves the contents of one store to another, of any driver.
//
// Each store saves its state and progress in a [Mark], so an interrupted copy can resume. Servers
// cannot use a locked store. A copy takes these steps:
//
//  1. Lock the target in state Receiving, then the source in state Sending.
//  2. Write each batch to the target, together with the position reached in the source.
//  3. Read both stores again and compare them. That also detects writes by a server
//     that is still running on the source.
//  4. Raise the target's fencing tokens above the source's, and set the source to Sent.
//  5. Unlock the target in state Received.
//
// Once the target holds anything, a copy never leaves both stores unlocked.
package storecopy

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/transfer"
)

// ErrMismatch means that the target differs from the source. Both stay locked.
var ErrMismatch = errors.New("the target differs from the source")

// beginAttemptsMax limits retries when a store's Mark changes while the copy is locking it. That
// can happen if the last transaction of an earlier, killed copy commits late.
const beginAttemptsMax = 3

// Phase is the current stage of a copy.
type Phase string

// The phases.
const (
	Copying   Phase = "copying"
	Verifying Phase = "verifying"
)

// Progress is reported after each batch.
type Progress struct {
	Phase    Phase
	Records  int64   // records processed in this phase, including those before a resume
	Fraction float64 // an estimate, from 0 to 1
}

// Result describes a finished copy.
type Result struct {
	// Verified summarizes the target's contents. It is nil if the copy resumed after verification.
	Verified *Summary
	// ResumedAt is how many records had already been copied when the copy resumed.
	ResumedAt int64
	// ClockBehind is how far the target's clock was behind the source's.
	ClockBehind time.Duration
}

// Copy copies one store to another.
type Copy struct {
	From, To *Store
	// IgnoreSilentServers treats a server whose heartbeat is stale as stopped.
	IgnoreSilentServers bool
	Progress            func(Progress) // required

	source, target Mark
	result         Result
}

// Run starts or resumes the copy. After an error it can be run again.
func (c *Copy) Run(ctx context.Context) (Result, error) {
	next, err := c.begin(ctx)
	for try := 1; errors.Is(err, transfer.ErrMarkChanged) && try < beginAttemptsMax; try++ {
		next, err = c.begin(ctx)
	}
	if err != nil {
		return Result{}, err
	}
	c.result.ResumedAt = c.target.Records
	if next != finish {
		for _, do := range []func(context.Context) error{c.checkStopped, c.importAll, c.verify, c.checkStopped, c.retireSource} {
			if err := do(ctx); err != nil {
				return Result{}, err
			}
		}
	}
	c.target.State, c.target.Cursor = Received, nil
	return c.result, c.To.setMark(ctx, c.target)
}

// begin checks both stores and locks them. If a check fails, neither store is changed.
func (c *Copy) begin(ctx context.Context) (next step, err error) {
	if c.source, _, err = c.From.Status(ctx); err != nil {
		return 0, err
	}
	if c.target, _, err = c.To.Status(ctx); err != nil {
		return 0, err
	}
	if next, err = nextStep(c.source, c.target); err != nil || next == finish {
		return next, err
	}
	if err := c.checkStopped(ctx); err != nil {
		return 0, err
	}
	clock, err := c.compareClocks(ctx)
	if err != nil {
		return 0, err
	}
	if next == start {
		if err := c.checkContents(ctx); err != nil {
			return 0, err
		}
		id, now := rand.Text(), clock.Now.Std()
		c.source = Mark{State: Sending, ID: id, Peer: c.To.Location.String(), Began: now}
		c.target = Mark{State: Receiving, ID: id, Peer: c.From.Location.String(), Began: now}
	}
	c.target.Run = rand.Text()
	if err := c.To.setMark(ctx, c.target); err != nil {
		return 0, err
	}
	return next, c.From.setMark(ctx, c.source)
}

func (c *Copy) checkStopped(ctx context.Context) error {
	if err := c.From.checkStopped(ctx, c.IgnoreSilentServers); err != nil {
		return err
	}
	return c.To.checkStopped(ctx, c.IgnoreSilentServers)
}

// checkContents requires an empty target and a non-empty source. That also catches two URLs for the
// same database.
func (c *Copy) checkContents(ctx context.Context) error {
	empty, err := c.To.empty(ctx)
	if err != nil {
		return err
	}
	if !empty {
		return preconditionError(ErrTargetNotEmpty, "%s has been used; copy to a new directory or a newly migrated database", c.To.Location)
	}
	if empty, err = c.From.empty(ctx); err == nil && empty {
		return preconditionError(ErrSourceEmpty, "check that %s is the right store", c.From.Location)
	}
	return err
}

// compareClocks returns the source's clock. It fails if the target's clock is too far ahead, which
// would expire leases and records early. A target clock that is behind merely delays their expiry.
func (c *Copy) compareClocks(ctx context.Context) (transfer.Clock, error) {
	source, err := c.From.Clock(ctx)
	if err != nil {
		return source, c.From.wrap("read the clock of", err)
	}
	target, err := c.To.Clock(ctx)
	if err != nil {
		return source, c.To.wrap("read the clock of", err)
	}
	ahead := target.Now.Sub(source.Now)
	if ahead > claim.SkewMax {
		return source, preconditionError(ErrClockAhead, "records would expire %v early; correct the clocks", ahead.Round(time.Second))
	}
	c.result.ClockBehind = max(-ahead, 0)
	return source, nil
}

func (c *Copy) importAll(ctx context.Context) error {
	return c.From.read(ctx, c.target.Cursor, func(b *transfer.Batch) error {
		c.target.Cursor = b.Cursor
		c.target.Records += int64(len(b.Records))
		if err := c.To.swapMark(c.target, func(was, next []byte) error { return c.To.Import(ctx, b, was, next) }); err != nil {
			return err
		}
		c.Progress(Progress{Copying, c.target.Records, b.Fraction})
		return nil
	})
}

func (c *Copy) verify(ctx context.Context) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var source, target Summary
	summarize := func(s *Store, into *Summary, after func()) {
		err := s.read(ctx, nil, func(b *transfer.Batch) error {
			into.add(b)
			after()
			return nil
		})
		if err != nil {
			fail(err)
		}
	}
	var wg sync.WaitGroup
	wg.Go(func() { summarize(c.From, &source, func() {}) })
	summarize(c.To, &target, func() {
		c.Progress(Progress{Verifying, target.Records, min(float64(target.Records)/float64(max(c.target.Records, 1)), 1)})
	})
	wg.Wait()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if source != target {
		return fmt.Errorf("%w; check that no server uses either store, then reopen the source and copy to a new target\nsource: %+v\ntarget: %+v",
			ErrMismatch, source, target)
	}
	c.result.Verified = &target
	return nil
}

// retireSource raises the target's fencing tokens above the source's, and marks the source as Sent.
func (c *Copy) retireSource(ctx context.Context) error {
	clock, err := c.compareClocks(ctx)
	if err != nil {
		return err
	}
	clock.Fence = max(clock.Fence, c.result.Verified.topFence)
	if err := c.To.Advance(ctx, clock); err != nil {
		return c.To.wrap("write to", err)
	}
	c.source.State = Sent
	return c.From.setMark(ctx, c.source)
}
