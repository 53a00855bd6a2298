//go:build unix

package pebble

import (
	"context"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

func processCPU(b *testing.B) time.Duration {
	b.Helper()
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// claimWorkload claims and completes batches of events with random IDs and 200-byte results.
type claimWorkload struct {
	rng  *rand.ChaCha8
	reqs []claim.Request
	ts   []claim.Transition
}

func newClaimWorkload(seed byte, batch int) *claimWorkload {
	j := &claimWorkload{rng: rand.NewChaCha8([32]byte{seed}), reqs: make([]claim.Request, batch), ts: make([]claim.Transition, batch)}
	for i := range j.reqs {
		j.reqs[i] = benchRequest(0)
		j.ts[i] = claim.Transition{Kind: claim.Complete, Completion: &claim.Completion{Outcome: claim.Succeeded, Body: make([]byte, 200)}}
	}
	return j
}

func (j *claimWorkload) claim(s *Store) ([]storage.Found, error) {
	// The parts are the event ID, the attempt ID, the digest, the result's sum and the result.
	var random [18 + 16 + 32 + 32 + 100]byte
	for i := range j.reqs {
		_, _ = j.rng.Read(random[:])
		r, c := &j.reqs[i], j.ts[i].Completion
		r.Key.EventID, r.Attempt = hex.EncodeToString(random[:18]), claim.AttemptID(random[18:])
		copy(r.Digests[0].Value, random[34:])
		copy(c.Sum[:], random[66:])
		hex.Encode(c.Body, random[98:])
	}
	return s.InsertOrGet(context.Background(), j.reqs)
}

func (j *claimWorkload) run(s *Store) error {
	found, err := j.claim(s)
	if err != nil {
		return err
	}
	for i := range found {
		t, r := &j.ts[i], &found[i].Record
		t.Key, t.Attempt, t.Fence = r.Key, r.AttemptID, r.Fence
	}
	if found, err = s.Transition(context.Background(), j.ts); err == nil && !found[0].Applied {
		err = fmt.Errorf("not completed: %+v", found[0])
	}
	return err
}

// The CPU time includes flushes and compactions. Choose the store's size with -benchtime=10000000x.
func BenchmarkCPUPerClaimedAndCompletedEvent(b *testing.B) {
	for _, c := range []struct{ callers, batch int }{{1, 1}, {2, 128}} {
		b.Run(fmt.Sprintf("batch=%d", c.batch), func(b *testing.B) {
			start := time.Now()
			s := benchOpen(b, Config{hooks: hooks{inline: true}, Monotonic: func() time.Duration { return time.Since(start) }})
			ctx, cancel := context.WithCancel(b.Context())
			ran := make(chan error, 1)
			go func() { ran <- s.Run(ctx) }()
			b.ResetTimer()
			before := processCPU(b)
			var events atomic.Int64
			var wg sync.WaitGroup
			for caller := range c.callers {
				wg.Go(func() {
					j := newClaimWorkload(byte(caller), c.batch)
					for events.Add(int64(c.batch))-int64(c.batch) < int64(b.N) {
						if err := j.run(s); err != nil {
							b.Error(err)
							return
						}
					}
				})
			}
			wg.Wait()
			b.StopTimer()
			for s.oldestFrozen() != nil || s.db.Metrics().Compact.NumInProgress > 0 {
				time.Sleep(10 * time.Millisecond)
			}
			b.ReportMetric(float64(processCPU(b)-before)/float64(b.N), "cpu-ns/op")
			m := s.db.Metrics()
			total := m.Total()
			b.ReportMetric(float64(total.TableBytesCompacted+total.BlobBytesCompacted)/float64(b.N), "compacted-B/op")
			b.ReportMetric(float64(m.DiskSpaceUsage())/float64(b.N), "disk-B/op")
			reportReplays(b, s, c.batch)
			cancel()
			if err := <-ran; err != nil {
				b.Error(err)
			}
		})
	}
}

// reportReplays claims the oldest events again. Cheaper compactions make these reads more expensive.
func reportReplays(b *testing.B, s *Store, batch int) {
	b.Helper()
	j, before, n := newClaimWorkload(0, batch), processCPU(b), 0
	for ; n < min(b.N/4, 30_000); n += batch {
		if _, err := j.claim(s); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(processCPU(b)-before)/float64(max(n, 1)), "cpu-ns/replay")
}
