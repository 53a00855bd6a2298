package run

import (
	"context"
	"time"

	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scrape"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// snapshot holds the cumulative resource use of the load generator, the server, and any processes
// that the load test started itself (the lab).
type snapshot struct {
	generator float64
	server    *scrape.Sample // nil if unknown
	lab       *LabCosts      // nil if unknown
}

// scrapeTimeout limits a read of the server's metrics. It is short, so that a paused server does
// not stretch the report's one-second intervals.
const scrapeTimeout = reportInterval / 2

func (r *Run) takeSnapshot(ctx context.Context) (s snapshot) {
	if r.config.CPU != nil {
		if cpu, err := r.config.CPU(); err == nil { // 0 stands for unknown
			s.generator = cpu
		}
	}
	s.server = r.scrape(context.WithoutCancel(ctx))
	if r.config.Lab != nil {
		if lab, err := r.config.Lab.Spent(); err == nil { // fails while a lab process is down
			s.lab = &lab
		}
	}
	return s
}

// measureIdleCPU measures the idle server's CPU use in cores. It returns nil if it cannot.
func (r *Run) measureIdleCPU(ctx context.Context) *float64 {
	if r.config.Rest == 0 {
		return nil
	}
	before := r.scrape(ctx)
	if before == nil {
		return nil
	}
	from := r.clock()
	if backoff.Sleep(ctx, r.config.Rest) != nil {
		return nil
	}
	after := r.scrape(ctx)
	if after == nil || after.Started != before.Started {
		return nil
	}
	cores := (after.CPU - before.CPU) / (r.clock() - from).Seconds()
	return &cores
}

const (
	settlePollInterval = reportInterval
	settleTimeout      = 2 * time.Minute
	settleCores        = 0.05 // the server counts as idle within this many cores of its CPU use before the test
	// settleIdlePolls is how many consecutive polls must find the server idle. One is not enough,
	// because the store flushes its memtable several seconds after the last write.
	settleIdlePolls = 6
)

// settle waits up to settleTimeout for the server to become idle, and then adds its metrics to
// Report.Settled. It returns the CPU seconds used meanwhile, beyond those of an idle server.
// Without metrics, it returns at once.
func (r *Run) settle(ctx context.Context) (deferredCPU float64) {
	ticker := time.NewTicker(settlePollInterval)
	defer ticker.Stop()
	idleCores := 0.0
	if r.report.Server.Rest != nil {
		idleCores = *r.report.Server.Rest
	}
	before, idlePolls := r.usage(ctx), 0
	first := before
	for end := r.clock() + settleTimeout; before != nil && r.clock() < end; {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return deferredCPU
		}
		current := r.usage(ctx)
		if current == nil || current.CPU < first.CPU { // the server is down or has restarted
			return deferredCPU
		}
		deferredCPU = max(0, current.CPU-first.CPU-idleCores*(current.At-first.At).Seconds())
		if idlePolls++; (current.CPU-before.CPU)/(current.At-before.At).Seconds() >= idleCores+settleCores {
			idlePolls = 0
		}
		if before = current; idlePolls == settleIdlePolls {
			r.report.Settled = append(r.report.Settled, *current)
			break
		}
	}
	return deferredCPU
}

// scrape reads the server's metrics. It returns nil if none are configured or the server is down,
// as during a fault.
func (r *Run) scrape(ctx context.Context) *scrape.Sample {
	if r.config.Scrape == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, scrapeTimeout)
	defer cancel()
	sample, err := r.config.Scrape(ctx)
	if err != nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.report.Server.Version, r.report.Server.Cores = sample.Version, int(sample.Cores)
	if r.report.Server.Store == "" && !sample.SQL {
		r.report.Server.Store = "embedded"
	}
	return sample
}

func (r *Run) usage(ctx context.Context) *report.Usage {
	s := r.scrape(ctx)
	if s == nil {
		return nil
	}
	return &report.Usage{
		At: r.clock(), CPU: s.CPU, Memory: s.Memory, Disk: s.Disk, Log: s.Log, Records: s.Records, FilterBytes: s.FilterBytes, Goroutines: s.Goroutines,
		RPCs: s.RPCs, Trips: s.Trips, TripSeconds: s.TripSeconds,
	}
}

// costs returns the difference between two snapshots. It omits the counters of processes that
// restarted in between.
func costs(before, after snapshot) report.Costs {
	c := report.Costs{GeneratorCPU: after.generator - before.generator}
	if x, y := before.lab, after.lab; x != nil && y != nil && x.Starts == y.Starts {
		c.DatabaseCPU, c.Written = y.DatabaseCPU-x.DatabaseCPU, y.Written-x.Written
	}
	a, b := after.server, before.server
	if a == nil || b == nil || a.Started != b.Started {
		return c
	}
	c.ServerCPU, c.Trips, c.Items, c.RPCs = a.CPU-b.CPU, a.Trips-b.Trips, a.Items-b.Items, a.RPCs-b.RPCs
	c.TripSeconds = a.TripSeconds - b.TripSeconds
	c.NetworkIn, c.NetworkOut = a.NetworkIn-b.NetworkIn, a.NetworkOut-b.NetworkOut
	c.Skipped, c.Read = a.Skipped-b.Skipped, a.Read-b.Read
	return c
}
