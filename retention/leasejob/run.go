// Package leasejob runs the background jobs that servers share, such as sweeps and the deletion of
// a tenant's records. Every server calls [Run] for every job, and a [Lease] in the registry decides
// which server does the work.
//
// A lease only prevents duplicate effort. A stalled server can outlive its lease, so a job must
// stay correct when two servers run it at once.
package leasejob

import (
	"context"
	"time"
)

// Pass does a job's pending work and returns the delay before the next pass. It handles
// failures that a later pass can retry, and returns an error only to stop the job.
type Pass func(context.Context) (delay time.Duration, err error)

// Run repeatedly runs a pass and sleeps for the delay that it returns, until either fails or ctx is
// done. It returns nil once ctx is done, because errors during shutdown are expected.
func Run(ctx context.Context, sleep func(context.Context, time.Duration) error, pass Pass) error {
	for ctx.Err() == nil {
		delay, err := pass(ctx)
		if err == nil && ctx.Err() == nil {
			err = sleep(ctx, delay)
		}
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}
