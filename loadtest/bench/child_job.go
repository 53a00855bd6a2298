package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/process"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// job describes one measurement. Each job runs in a new child process, so that it does not inherit
// another job's heap, connections or caches.
type job struct {
	Role    string
	Callers int
	Seconds float64
	// Address, Key and PID are the server's address, API key and process ID. Database is the
	// process ID of its database, if any.
	Address  string
	Key      string
	PID      int
	Database int
	// SecondAddress is another server on the same store.
	SecondAddress string
	// Dir is the directory of the job's embedded store.
	Dir string
	// Root is the checkout that has the job's Node script.
	Root string
	// NodeWarmUp applies to the role node-window.
	NodeWarmUp nodeWarmUp
	// Jobs with the same Seed use the same events. Keys is the number of events.
	Seed uint64
	Keys int
	// Steps is the number of steps of each event.
	Steps int
	// Ledger is the URL of the database in which batches have their effect. Keys is then the size of a batch.
	Ledger string
	// NoFilter turns the store's Bloom filter off.
	NoFilter bool
	// Workload applies to jobs that claim and complete. If TenantKeys is set, their clients use
	// those API keys in turn, instead of Key.
	Workload   workload
	TenantKeys []string
	// Vacuum applies to jobs that claim and complete a fixed number of events.
	Vacuum vacuum
	// Locks applies to the role locked-rows.
	Locks lockLoad
	// Profile is the path prefix for CPU profiles, or empty for none. PprofURL is where the server
	// offers its profile, if it does.
	Profile  string
	PprofURL string

	program string   // the build of this command that runs the job; empty for the running one
	env     []string // additions to the child's environment
	// wholeProcess makes Sample.ClientCPU cover the child's lifetime, instead of the window.
	wholeProcess bool
	// duringWindow, if a role sets it, runs from the end of the warm-up until its context is done.
	duringWindow func(context.Context) error
}

func (j *job) plan() measure.Plan {
	window := time.Duration(j.Seconds * float64(time.Second))
	return measure.Plan{Callers: j.Callers, Warm: min(warmMax, window), Window: window, ServerPID: j.PID, DatabasePID: j.Database}
}

// loop measures op, and profiles the server during the measurement window.
func (j *job) loop(ctx context.Context, op measure.Op) (measure.Sample, error) {
	wait := j.profileServer(ctx)
	var s measure.Sample
	err := withBackground(ctx, func(ctx context.Context) error {
		if j.duringWindow != nil && backoff.Sleep(ctx, j.plan().Warm) == nil {
			return j.duringWindow(ctx)
		}
		return nil
	}, func(ctx context.Context) (err error) {
		s, err = measure.Loop(ctx, j.plan(), op)
		return err
	})
	return s, errors.Join(err, wait())
}

// profileServer is called when the warm-up begins. The returned function waits for the profile.
func (j *job) profileServer(ctx context.Context) (wait func() error) {
	return j.profileServerIn(ctx, j.plan())
}

func (j *job) profileServerIn(ctx context.Context, plan measure.Plan) (wait func() error) {
	if j.PprofURL == "" {
		return func() error { return nil }
	}
	ended := make(chan error, 1)
	go func() { ended <- fetchProfile(ctx, j.PprofURL, plan, j.Profile+".server.pprof") }()
	return func() error { return <-ended }
}

// warmMax limits the uncounted warm-up at the start of each measurement.
const warmMax = 400 * time.Millisecond

// roles maps job.Role to the function that the child process runs.
var roles = map[string]func(context.Context, *job) (measure.Sample, error){
	"whole-sdk":      measureSDK,
	roleTwoServers:   measureTwoServers,
	"whole-redis":    measureRedis,
	"whole-table":    measurePlainTable,
	"preload":        preload,
	"scan":           scanKeys,
	"purge":          purgeSteps,
	"complete":       completeEvents,
	"unary":          unary,
	"fill":           fillStore,
	"retained":       measureInserts,
	roleSteps:        measureSteps,
	roleNested:       measureSteps,
	roleInboxBatch:   measureBatches,
	rolePlainInsert:  measureBatches,
	roleDoBatch:      measureBatches,
	roleDoEach:       measureBatches,
	roleFromStart:    measureSDKFromStart,
	roleNodeClaim:    nodeClaims("warifu"),
	roleNodeRedis:    nodeClaims("redis"),
	roleNodeFleet:    nodeFleet,
	roleNodeWindow:   nodeWindow,
	roleLockedRows:   measureBesideLocks,
	roleSweepFill:    sweepFill,
	roleSweepWithout: claimsWithoutSweep,
	roleSweepDuring:  claimsDuringSweep,
	roleSweepAlone:   sweepAlone,
}

// parallel calls the callback for each index from 0 to n-1, on several goroutines. It stops at the
// first error.
func parallel(ctx context.Context, goroutines, n int, do func(i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var (
		wg   sync.WaitGroup
		next atomic.Int64
	)
	for range goroutines {
		wg.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && ctx.Err() == nil; i = int(next.Add(1)) - 1 {
				if err := do(i); err != nil {
					cancel(err)
				}
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// childArgument is the command-line argument that runs this program as a child process.
const childArgument = "child"

// child is the main function of a child process. It reads a job from its input, runs it and writes
// the measurement to its output. The end of the input cancels the job, so that a child stops when
// its parent exits.
func child(ctx context.Context, in io.Reader, out io.Writer) error {
	lines := bufio.NewReader(in)
	line, err := lines.ReadBytes('\n')
	if err != nil {
		return fmt.Errorf("read job: %w", err)
	}
	var j job
	if err := json.Unmarshal(line, &j); err != nil {
		return fmt.Errorf("read job: %w", err)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { // not awaited, because the read cannot be interrupted
		_, err := io.Copy(io.Discard, lines)
		cancel(fmt.Errorf("the parent process exited: %w", errors.Join(err, io.EOF)))
	}()
	if j.Role == rolePlatform {
		return servePlatform(ctx, &j, out)
	}
	s, err := j.do(ctx)
	if err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(s)
}

func (j *job) do(ctx context.Context) (s measure.Sample, err error) {
	role := roles[j.Role]
	if role == nil {
		return s, fmt.Errorf("unknown role %q", j.Role)
	}
	if j.Profile != "" {
		var f *os.File
		if f, err = os.Create(j.Profile + ".client.pprof"); err != nil {
			return s, fmt.Errorf("profile: %w", err)
		}
		if err := pprof.StartCPUProfile(f); err != nil {
			return s, errors.Join(fmt.Errorf("profile: %w", err), f.Close())
		}
		defer func() {
			pprof.StopCPUProfile()
			err = errors.Join(err, f.Close())
		}()
	}
	return role(ctx, j)
}

// run executes the job in a child process.
func (j *job) run(ctx context.Context) (measure.Sample, error) {
	c, err := startChild(ctx, j)
	if err != nil {
		return measure.Sample{}, err
	}
	var s measure.Sample
	decodeErr := json.NewDecoder(c.out).Decode(&s)
	if err := errors.Join(c.stop(), decodeErr); err != nil {
		return s, fmt.Errorf("%s: %w", j.Role, err)
	}
	if j.wholeProcess {
		s.ClientCPU = (c.cmd.ProcessState.UserTime() + c.cmd.ProcessState.SystemTime()).Seconds()
	}
	return s, nil
}

type childProcess struct {
	cmd    *exec.Cmd
	in     io.WriteCloser // closing it stops the child
	out    io.Reader
	stderr bytes.Buffer
}

func startChild(ctx context.Context, j *job) (*childProcess, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("start child: %w", err)
	}
	c := &childProcess{cmd: exec.CommandContext(ctx, cmp.Or(j.program, program), childArgument)}
	c.cmd.Env = append(os.Environ(), j.env...)
	c.cmd.Stderr, c.cmd.WaitDelay = &c.stderr, time.Second
	process.DieTogether(c.cmd)
	if c.in, err = c.cmd.StdinPipe(); err != nil {
		return nil, fmt.Errorf("start child: %w", err)
	}
	if c.out, err = c.cmd.StdoutPipe(); err != nil {
		return nil, fmt.Errorf("start child: %w", err)
	}
	if err := c.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start child: %w", err)
	}
	line, err := json.Marshal(j)
	if err == nil {
		_, err = c.in.Write(append(line, '\n'))
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start child: %w", err), c.stop())
	}
	return c, nil
}

// stop closes the child's standard input and waits for it to exit.
func (c *childProcess) stop() error {
	closeErr := c.in.Close()
	_, _ = io.Copy(io.Discard, c.out) // drain the pipe; Wait reports any failure
	if err := c.cmd.Wait(); err != nil {
		return fmt.Errorf("%w: %s", err, c.stderr.String())
	}
	return closeErr
}

// withBackground runs the first function in a goroutine while it calls the second. It then cancels
// the goroutine and waits for it.
func withBackground(ctx context.Context, run, do func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- run(ctx) }()
	err := do(ctx)
	cancel()
	return errors.Join(err, <-ended)
}
