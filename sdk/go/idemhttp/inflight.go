package idemhttp

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// overdueMax bounds how long a handler that has lost its lease blocks retries, counted from the
// first retry. After that the handler is presumed to hang.
const overdueMax = 15 * time.Minute

// inFlightGuard is a Backend that keeps a retry from repeating a handler that has outlived
// its lease in this process. The server would grant the retry, and then reject the first
// run's completion.
type inFlightGuard struct {
	next Backend
	wait time.Duration // Config.Wait
	mu   struct {
		sync.Mutex
		keys map[string]*activeKey
	}
}

// activeKey exists while any Do call for its key is in flight, so that a call whose grant arrives
// late can still find the previous run.
type activeKey struct {
	calls int
	last  *handlerRun
}

type handlerRun struct {
	digests   []warifu.Digest
	returned  <-chan struct{} // closed when the run's Do call has ended
	leaseLost func() bool
	deadline  func() time.Time // returns the time of its first call plus overdueMax
	done      chan struct{}
	// Valid once done is closed.
	final      bool
	completion warifu.Completion
	err        error
}

func newInFlightGuard(next Backend, wait time.Duration) *inFlightGuard {
	f := &inFlightGuard{next: next, wait: wait}
	f.mu.keys = map[string]*activeKey{}
	return f
}

func (f *inFlightGuard) Do(ctx context.Context, e warifu.Event, handler warifu.Handler, opts ...warifu.ClaimOption) (warifu.Result, error) {
	key := f.enter(e.ID)
	defer f.exit(e.ID, key)
	switch last := f.last(key); {
	case last == nil:
	case last.leaseLost():
		if last.blocks() {
			return warifu.Result{}, warifu.ErrInProgress
		}
	case last.sharesDigest(&e):
		// Wait locally instead of on the server. A stalled server could grant the retry's claim
		// after this process had stopped waiting for it.
		start := time.Now()
		if !last.awaitReturn(ctx, f.wait) {
			return warifu.Result{}, warifu.ErrInProgress
		}
		opts = append(slices.Clip(opts), warifu.WithWait(max(0, f.wait-time.Since(start))))
	}
	adopted, returned := false, make(chan struct{})
	defer close(returned)
	result, err := f.next.Do(ctx, e, func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
		if g.Fence == 0 { // a transaction or an unprotected run, which has no lease
			if last := f.last(key); last != nil && (last.blocks() || last.wait()) {
				return warifu.Completion{}, warifu.Retryable(warifu.ErrInProgress)
			}
			return handler(ctx, g)
		}
		run, previous := f.start(ctx, key, e.Digests, returned)
		defer close(run.done)
		// If the lease expired while this claim was in flight, only this grant can store the result.
		switch tookOver := previous != nil && g.Takeover == warifu.LeaseLapsed; {
		case tookOver && previous.wait():
			adopted, run.completion, run.err = true, previous.completion, previous.err
		case tookOver && ctx.Err() != nil:
			run.err = warifu.Retryable(context.Cause(ctx))
		default:
			run.completion, run.err = handler(ctx, g)
		}
		run.final = run.err == nil || errors.Is(run.err, warifu.ErrRejected)
		return run.completion, run.err
	}, opts...)
	if adopted {
		result.Applied, result.Replayed = false, result.Accepted
	}
	return result, err
}

func (f *inFlightGuard) enter(id string) *activeKey {
	f.mu.Lock()
	defer f.mu.Unlock()
	key := f.mu.keys[id]
	if key == nil {
		key = &activeKey{}
		f.mu.keys[id] = key
	}
	key.calls++
	return key
}

func (f *inFlightGuard) exit(id string, key *activeKey) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if key.calls--; key.calls == 0 {
		delete(f.mu.keys, id)
	}
}

func (f *inFlightGuard) last(key *activeKey) *handlerRun {
	f.mu.Lock()
	defer f.mu.Unlock()
	return key.last
}

func (f *inFlightGuard) start(ctx context.Context, key *activeKey, digests []warifu.Digest, returned <-chan struct{}) (run, previous *handlerRun) {
	run = &handlerRun{
		digests: digests, returned: returned,
		leaseLost: func() bool { return errors.Is(context.Cause(ctx), warifu.ErrLeaseLost) },
		deadline:  sync.OnceValue(func() time.Time { return time.Now().Add(overdueMax) }),
		done:      make(chan struct{}),
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	previous, key.last = key.last, run
	return run, previous
}

// sharesDigest reports whether e has the run's content. The server rejects other content as a
// mismatch.
func (r *handlerRun) sharesDigest(e *warifu.Event) bool {
	return len(e.Digests) == 0 || slices.ContainsFunc(r.digests, func(d warifu.Digest) bool {
		return d.Scheme == e.Digests[0].Scheme && bytes.Equal(d.Value, e.Digests[0].Value)
	})
}

func (r *handlerRun) awaitReturn(ctx context.Context, limit time.Duration) bool {
	select {
	case <-r.returned:
	case <-ctx.Done():
	case <-time.After(limit):
	}
	return isClosed(r.returned)
}

func (r *handlerRun) finished() bool { return isClosed(r.done) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func (r *handlerRun) blocks() bool { return !r.finished() && time.Now().Before(r.deadline()) }

// wait reports whether the run ends with a result to store before its deadline.
func (r *handlerRun) wait() bool {
	select {
	case <-r.done:
	case <-time.After(time.Until(r.deadline())):
	}
	return r.finished() && r.final
}
