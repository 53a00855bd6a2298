package filelog

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/internal/filelog/disktest"
	"github.com/warifu/warifu/internal/poll"
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

// TestConcurrent: appends, readers and removals at once, then a crash: every
// acknowledged record was read before it was removed, or is there.
func TestConcurrent(t *testing.T) {
	t.Parallel()
	const callers, each = 8, 150
	seed := testseed.New(t)
	fsys := disktest.New()
	l := openOn(t, fsys)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	seen, reader := map[int]bool{}, sync.WaitGroup{}
	drain := func() {
		var last Cursor
		for f, err := range l.All(0) {
			if err != nil {
				t.Error(err)
				return
			}
			for _, r := range numbers(&f) {
				last, seen[r.n] = r.cursor, true
			}
		}
		if err := l.Remove(last); err != nil {
			t.Error(err)
		}
	}
	reader.Go(func() {
		for ctx.Err() == nil {
			drain()
		}
	})
	var writers sync.WaitGroup
	for c := range callers {
		writers.Go(func() {
			for i := range each {
				if err := add(t, l, c*each+i, c*each+i+1); err != nil {
					t.Error(err)
				}
			}
		})
	}
	writers.Wait()
	stop()
	reader.Wait()
	after := openOn(t, fsys.Crash(rand.New(rand.NewPCG(seed, 4))))
	for _, r := range all(t, after, 0) {
		seen[r.n] = true
	}
	if len(seen) != callers*each {
		t.Errorf("%d records seen, want %d", len(seen), callers*each)
	}
}

// TestImpatient: a caller whose time is over does not wait for the disk, and
// what had not begun is not written.
func TestImpatient(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openOn(t, fsys)
	syncing, proceed := make(chan struct{}), make(chan struct{})
	var once sync.Once
	fsys.Inject(func(op, _ string) error {
		if op == "sync" {
			once.Do(func() { close(syncing); <-proceed })
		}
		return nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	impatient := func(n int) {
		callers.Go(func() {
			if _, err := l.Append(ctx, batch(n, n+1)); !errors.Is(err, context.Canceled) {
				t.Errorf("append %d: %v", n, err)
			}
		})
	}
	impatient(0)
	<-syncing
	impatient(1)
	poll.Eventually(t, "the append to queue", func() bool { return l.queued() == 1 })
	l.Stats() // does not wait either
	cancel()
	callers.Wait()
	close(proceed)
	fill(t, l, 2, 3)
	got := all(t, l, 0)
	if len(got) != 2 || got[0].n != 0 || got[1].n != 2 {
		t.Errorf("records %v", got)
	}
}

// TestQueueBound: a disk that hangs does not gather memory, and Close answers
// what had been taken.
func TestQueueBound(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openOn(t, fsys, func(c *Config) { c.BytesMax = 64 << 20 })
	syncing, proceed := make(chan struct{}), make(chan struct{})
	var once sync.Once
	fsys.Inject(func(op, _ string) error {
		if op == "sync" {
			once.Do(func() { close(syncing); <-proceed })
		}
		return nil
	})
	var callers sync.WaitGroup
	var taken, refused int
	var mu sync.Mutex
	big := Batch{Body: make([]byte, batchMax), Count: recordsMax}
	call := func() {
		_, err := l.Append(context.Background(), big)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case err == nil:
			taken++
		case errors.Is(err, ErrFull):
			refused++
		default:
			t.Error(err)
		}
	}
	callers.Go(call)
	<-syncing
	for range 5 {
		callers.Go(call)
	}
	const fit = QueueBytesDefault / batchMax
	for {
		mu.Lock()
		n := refused
		mu.Unlock()
		if n == 5-fit {
			break
		}
		runtime.Gosched()
	}
	closed := make(chan error)
	go func() { closed <- l.Close() }()
	close(proceed)
	if err := <-closed; err != nil {
		t.Error(err)
	}
	callers.Wait()
	if taken != 1+fit {
		t.Errorf("%d taken, want %d", taken, 1+fit)
	}
}

// afterRemoveFS calls hook after it has unlinked a file.
type afterRemoveFS struct {
	*disktest.FS
	hook func()
}

func (f *afterRemoveFS) Remove(path string) error {
	defer f.hook()
	return f.FS.Remove(path)
}

func TestReadWhileFileIsUnlinked(t *testing.T) {
	t.Parallel()
	fsys := &afterRemoveFS{FS: disktest.New()}
	l := openOn(t, fsys)
	fill(t, l, 0, 1)
	done := make(chan struct{})
	fsys.hook = func() {
		go func() {
			defer close(done)
			for _, err := range l.All(0) {
				if err != nil {
					t.Errorf("All during Remove: %v", err)
				}
			}
		}()
		select {
		case <-done:
		case <-time.After(100 * time.Millisecond): // the reader may wait for Remove
		}
	}
	if err := l.Remove(1); err != nil {
		t.Fatal(err)
	}
	<-done
}
