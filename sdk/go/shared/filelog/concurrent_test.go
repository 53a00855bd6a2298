package filelog

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/filelog/disktest"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

// Writers append while a reader reads and removes, and then the disk crashes. Every
// acknowledged record must have been read, or still be in the log.
func TestConcurrentAppendsAndRemovalsLoseNoRecord(t *testing.T) {
	t.Parallel()
	const callers, each = 8, 150
	seed := testseed.New(t)
	fsys := disktest.New()
	l := openLog(t, fsys)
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
			for _, r := range decodeRecords(&f) {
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
				if err := appendBatch(t, l, c*each+i, c*each+i+1); err != nil {
					t.Error(err)
				}
			}
		})
	}
	writers.Wait()
	stop()
	reader.Wait()
	after := openLog(t, fsys.Crash(rand.New(rand.NewPCG(seed, 4))))
	for _, r := range readAll(t, after, 0) {
		seen[r.n] = true
	}
	if len(seen) != callers*each {
		t.Errorf("%d records seen, want %d", len(seen), callers*each)
	}
}

// Record 0 is being synced when its caller cancels, so the log keeps it. Record 1 is
// still queued, so the log drops it.
func TestCanceledAppendDoesNotWaitForTheDisk(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openLog(t, fsys)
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
	appendUntilCanceled := func(n int) {
		callers.Go(func() {
			if _, err := l.Append(ctx, newBatch(n, n+1)); !errors.Is(err, context.Canceled) {
				t.Errorf("append %d: %v, want context.Canceled", n, err)
			}
		})
	}
	appendUntilCanceled(0)
	<-syncing
	appendUntilCanceled(1)
	poll.Eventually(t, "the append to queue", func() bool { return l.queued() == 1 })
	l.Stats() // must not wait for the disk either
	cancel()
	callers.Wait()
	close(proceed)
	appendEach(t, l, 2, 3)
	got := readAll(t, l, 0)
	if len(got) != 2 || got[0].n != 0 || got[1].n != 2 {
		t.Errorf("records = %v, want 0 and 2", got)
	}
}

// Appends beyond the queue's bound fail with ErrFull. Close finishes the queued ones.
func TestQueueIsBoundedWhileTheDiskHangs(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openLog(t, fsys, func(c *Config) { c.BytesMax = 64 << 20 })
	syncing, proceed := make(chan struct{}), make(chan struct{})
	var once sync.Once
	fsys.Inject(func(op, _ string) error {
		if op == "sync" {
			once.Do(func() { close(syncing); <-proceed })
		}
		return nil
	})
	var callers sync.WaitGroup
	var accepted, refused int
	var mu sync.Mutex
	big := Batch{Body: make([]byte, batchMax), Count: recordsMax}
	call := func() {
		_, err := l.Append(context.Background(), big)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case err == nil:
			accepted++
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
	// One append is being synced. Of the five others, only fit have space in the queue.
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
	if accepted != 1+fit {
		t.Errorf("%d appends succeeded, want %d", accepted, 1+fit)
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

func TestReadSucceedsWhileAFileIsBeingRemoved(t *testing.T) {
	t.Parallel()
	fsys := &afterRemoveFS{FS: disktest.New()}
	l := openLog(t, fsys)
	appendEach(t, l, 0, 1)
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
