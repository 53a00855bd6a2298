// Package measure runs an operation in a closed loop from concurrent callers. It reports the
// throughput, the latency and the CPU time of client and server.
package measure

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/loadtest/process"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// Plan configures a measurement.
type Plan struct {
	Callers int
	// Warm is the uncounted warm-up time, in which connections open and queues fill.
	Warm time.Duration
	// Window is how long operations are counted. If none has finished by then, as can happen on a
	// busy machine, the window is extended by up to a minute.
	Window time.Duration
	// ServerPID is the server's process ID, or 0 if there is no separate server process.
	ServerPID int
	// DatabasePID is the database's main process, or 0 for none. Its CPU time and that of its
	// children count toward the server's.
	DatabasePID int
}

// Op performs one or more operations and returns their number. It receives the index of the calling
// goroutine, from 0 to Plan.Callers-1.
type Op func(ctx context.Context, caller int) (n int, err error)

// Sample is the result of one measurement window.
type Sample struct {
	Ops     int64   `json:"ops"`
	Seconds float64 `json:"seconds"`
	// P50 and P99 are latency percentiles of the Op calls, in microseconds.
	P50 float64 `json:"p50_us"`
	P99 float64 `json:"p99_us"`
	// ClientCPU and ServerCPU are CPU seconds spent within the window.
	ClientCPU float64 `json:"client_cpu_s"`
	ServerCPU float64 `json:"server_cpu_s"`
	// DatabaseCPU is the database's part of ServerCPU.
	DatabaseCPU float64 `json:"database_cpu_s,omitempty"`
	// ServerCPUAfter is the server's CPU time from the end of the window until it was idle. It
	// covers deferred work such as compactions.
	ServerCPUAfter float64 `json:"server_cpu_after_s"`
	// Extra holds values that are specific to an experiment.
	Extra map[string]float64 `json:"extra,omitempty"`
}

// Rate is operations per second.
func (s *Sample) Rate() float64 { return float64(s.Ops) / s.Seconds }

// CPUPerOp returns the CPU seconds of client and server per operation.
func (s *Sample) CPUPerOp() float64 { return (s.ClientCPU + s.ServerCPU) / float64(s.Ops) }

// The phases of a run. Callers check the phase after every operation.
const (
	warming int32 = iota
	counting
	stopped
)

// callerStats holds one goroutine's results. The padding prevents false sharing.
type callerStats struct {
	ops       int64
	latencies []float32 // microseconds
	_         [32]byte
}

// firstOpTimeout is how long a window waits for its first operation.
const firstOpTimeout = time.Minute

type loop struct {
	plan    Plan
	op      Op
	phase   atomic.Int32
	callers []callerStats
	cancel  context.CancelCauseFunc
	once    sync.Once
	first   chan struct{} // closed when an operation was counted
}

// Loop calls op repeatedly from plan.Callers goroutines, and returns after they have all stopped.
// The first error aborts the run.
func Loop(ctx context.Context, plan Plan, op Op) (Sample, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	l := &loop{plan: plan, op: op, callers: make([]callerStats, plan.Callers), cancel: cancel, first: make(chan struct{})}
	var wg sync.WaitGroup
	for i := range l.callers {
		wg.Go(func() { l.call(ctx, i) })
	}
	s, err := l.window(ctx)
	l.phase.Store(stopped)
	wg.Wait()
	if cause := context.Cause(ctx); cause != nil {
		return Sample{}, cause
	}
	if err != nil {
		return Sample{}, err
	}
	l.collect(&s)
	return s, l.measureDeferredWork(ctx, &s)
}

func (l *loop) call(ctx context.Context, i int) {
	c := &l.callers[i]
	for l.phase.Load() != stopped && ctx.Err() == nil {
		began := time.Now()
		n, err := l.op(ctx, i)
		if err != nil {
			l.cancel(fmt.Errorf("caller %d: %w", i, err))
			return
		}
		if l.phase.Load() == counting {
			c.ops += int64(n)
			c.latencies = append(c.latencies, float32(time.Since(began).Microseconds()))
			if n > 0 {
				l.once.Do(func() { close(l.first) })
			}
		}
	}
}

// window waits out the warm-up and the window, and returns the window's elapsed and CPU times.
func (l *loop) window(ctx context.Context) (Sample, error) {
	if err := backoff.Sleep(ctx, l.plan.Warm); err != nil {
		return Sample{}, err
	}
	before, err := l.cpu()
	if err != nil {
		return Sample{}, err
	}
	began := time.Now()
	l.phase.Store(counting)
	if err := backoff.Sleep(ctx, l.plan.Window); err != nil {
		return Sample{}, err
	}
	select {
	case <-l.first:
	case <-ctx.Done():
		return Sample{}, context.Cause(ctx)
	case <-time.After(firstOpTimeout): // the sample will show zero operations
	}
	l.phase.Store(stopped)
	took := time.Since(began)
	after, err := l.cpu()
	return Sample{
		Seconds: took.Seconds(), ClientCPU: after.client - before.client,
		ServerCPU: after.server - before.server, DatabaseCPU: after.database - before.database,
	}, err
}

// cpuTimes holds cumulative CPU seconds. The server's figure includes the database's.
type cpuTimes struct{ client, server, database float64 }

func (l *loop) cpu() (s cpuTimes, err error) {
	if s.client, err = process.CPUSeconds(os.Getpid()); err != nil {
		return s, err
	}
	if l.plan.DatabasePID != 0 {
		if s.database, err = process.FamilyCPUSeconds(l.plan.DatabasePID); err != nil {
			return s, err
		}
	}
	if l.plan.ServerPID != 0 {
		s.server, err = process.CPUSeconds(l.plan.ServerPID)
	}
	s.server += s.database
	return s, err
}

func (l *loop) collect(s *Sample) {
	var all []float32
	for i := range l.callers {
		s.Ops += l.callers[i].ops
		all = append(all, l.callers[i].latencies...)
	}
	slices.Sort(all)
	if n := len(all); n > 0 {
		s.P50, s.P99 = float64(all[n/2]), float64(all[n*99/100])
	}
}

// measureDeferredWork waits briefly for the server to become idle and records its CPU time until
// then, so that deferred work is charged to this measurement and not to the next.
func (l *loop) measureDeferredWork(ctx context.Context, s *Sample) error {
	if l.plan.ServerPID == 0 && l.plan.DatabasePID == 0 {
		return nil
	}
	spent, err := process.Settle(ctx, func() (float64, error) {
		s, err := l.cpu()
		return s.server, err
	})
	s.ServerCPUAfter = spent
	return err
}
