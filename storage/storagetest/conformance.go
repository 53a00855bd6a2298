package storagetest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
)

// T is the part of *testing.T that the store conformance suite needs. It lets RunCases run the
// suite outside `go test`.
type T interface {
	Helper()
	Name() string
	Context() context.Context
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
	Failed() bool
	Cleanup(func())
	TempDir() string
}

// Opener opens an empty store, or fails the test. The store must follow the given clock even if it
// jumps, and keep expired records for the given grace period before a sweep deletes them. Opener
// closes the store in t.Cleanup, and must tolerate one that the test has already closed.
type Opener func(t T, clock *Clock, grace time.Duration) storage.Store

// Option changes a run of the suite.
type Option func(*options)

type options struct{ except map[string]string }

// Except skips the named case and prints the reason. An unknown name fails the run.
func Except(name, reason string) Option {
	return func(o *options) { o.except[name] = reason }
}

// testCase is one conformance test. Each gets a new store.
type testCase struct {
	name string
	run  func(*env)
}

func allCases() []testCase {
	return slices.Concat(
		insertCases, keyCases, raceCases, getCases, transitionCases, replaceCases, descriptionCases, progressCases, stepCases,
		slideCases, retainCases, reconcileCases, sweepCases, sweepRaceCases, lapseCases, listCases, scanCases, tallyCases, purgeCases, encodingCases, lifecycleCases,
	)
}

// Run runs the conformance suite, each case in parallel on its own store.
func Run(t *testing.T, open Opener, opts ...Option) {
	t.Helper()
	o, err := configure(opts)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range allCases() {
		if reason, ok := o.except[c.name]; ok {
			t.Logf("EXCEPT %s: %s", c.name, reason)
			continue
		}
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			c.run(newEnv(t, open))
		})
	}
}

func configure(opts []Option) (*options, error) {
	o := &options{except: map[string]string{}}
	for _, opt := range opts {
		opt(o)
	}
	left := make(map[string]bool, len(o.except))
	for name, reason := range o.except {
		if reason == "" {
			return nil, fmt.Errorf("exception %q gives no reason", name)
		}
		left[name] = true
	}
	for _, c := range allCases() {
		delete(left, c.name)
	}
	for name := range left {
		return nil, fmt.Errorf("exception %q names no case", name)
	}
	return o, nil
}

// ErrFailed is returned by RunCases when a case failed.
var ErrFailed = errors.New("the store does not conform")

// RunCases runs the conformance suite outside `go test`, one case after the other, and writes a
// PASS, FAIL or EXCEPT line for each to w. It returns ErrFailed if a case failed, or ctx's error if
// ctx ended before all cases had run.
func RunCases(ctx context.Context, w io.Writer, open Opener, opts ...Option) error {
	o, err := configure(opts)
	if err != nil {
		return err
	}
	failed := 0
	for _, c := range allCases() {
		if err := ctx.Err(); err != nil {
			return err
		}
		if reason, ok := o.except[c.name]; ok {
			if _, err := fmt.Fprintf(w, "EXCEPT %s: %s\n", c.name, reason); err != nil {
				return err
			}
			continue
		}
		t := runStandalone(ctx, c, open)
		verdict := "PASS"
		if t.failed {
			verdict = "FAIL"
			failed++
		}
		if _, err := fmt.Fprintf(w, "%s %s\n%s", verdict, c.name, t.log.String()); err != nil {
			return err
		}
	}
	if failed > 0 {
		return fmt.Errorf("%w: %d of %d cases failed", ErrFailed, failed, len(allCases()))
	}
	return nil
}

// standaloneT implements T for RunCases. It has no lock, so a case should report from one goroutine
// at a time.
type standaloneT struct {
	ctx     context.Context //nolint:containedctx // returned by Context
	name    string
	log     strings.Builder
	failed  bool
	cleanup []func()
}

func runStandalone(ctx context.Context, c testCase, open Opener) *standaloneT {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t := &standaloneT{ctx: ctx, name: c.name}
	t.guarded(func() { c.run(newEnv(t, open)) })
	for len(t.cleanup) > 0 {
		last := t.cleanup[len(t.cleanup)-1]
		t.cleanup = t.cleanup[:len(t.cleanup)-1]
		t.guarded(last)
	}
	return t
}

// guarded runs f on a separate goroutine, so that Fatalf or a panic ends only f.
func (s *standaloneT) guarded(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			if r := recover(); r != nil {
				s.Errorf("panic: %v\n%s", r, debug.Stack())
			}
		}()
		f()
	}()
	<-done
}

func (s *standaloneT) Helper()                  {}
func (s *standaloneT) Name() string             { return s.name }
func (s *standaloneT) Context() context.Context { return s.ctx }
func (s *standaloneT) Failed() bool             { return s.failed }
func (s *standaloneT) Cleanup(f func())         { s.cleanup = append(s.cleanup, f) }

func (s *standaloneT) Logf(format string, args ...any) {
	fmt.Fprintf(&s.log, "    "+format+"\n", args...)
}

func (s *standaloneT) Errorf(format string, args ...any) {
	s.failed = true
	s.Logf(format, args...)
}

func (s *standaloneT) Fatalf(format string, args ...any) {
	s.Errorf(format, args...)
	runtime.Goexit()
}

func (s *standaloneT) TempDir() string {
	dir, err := os.MkdirTemp("", "conformance-")
	if err != nil {
		s.Fatalf("temporary directory: %v", err)
	}
	s.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			s.Errorf("remove temporary directory: %v", err)
		}
	})
	return dir
}

// noStore is the Opener of cases that open their own store.
func noStore(T, *Clock, time.Duration) storage.Store { return nil }

// runSerially runs cases that open their own store, and writes a PASS or FAIL line for each.
func runSerially(ctx context.Context, w io.Writer, suite string, cases []testCase) error {
	failed := 0
	for _, c := range cases {
		if err := ctx.Err(); err != nil {
			return err
		}
		t, verdict := runStandalone(ctx, c, noStore), "PASS"
		if t.failed {
			verdict = "FAIL"
			failed++
		}
		if _, err := fmt.Fprintf(w, "%s %s\n%s", verdict, c.name, t.log.String()); err != nil {
			return err
		}
	}
	if failed > 0 {
		return fmt.Errorf("%w: %d of %d %s cases failed", ErrFailed, failed, len(cases), suite)
	}
	return nil
}
