package pebble

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// The benchmark interleaves the same batches without a backup ("quiet") and during
// continuous backups ("busy"), on a store of 1.5 million records.
func BenchmarkClaimLatencyDuringBackup(b *testing.B) {
	for _, rate := range []int64{0, 64 << 20} {
		b.Run(fmt.Sprintf("rate=%dMiB", rate>>20), func(b *testing.B) { benchBackup(b, rate) })
	}
}

func benchBackup(b *testing.B, rate int64) {
	b.Helper()
	s := benchOpen(b, Config{})
	next := uint64(0)
	batch := func() []claim.Request {
		reqs := make([]claim.Request, benchBatch)
		for i := range reqs {
			reqs[i] = benchRequest(next)
			next++
		}
		return reqs
	}
	insert := func(reqs []claim.Request) {
		if _, err := s.InsertOrGet(context.Background(), reqs); err != nil {
			b.Fatal(err)
		}
	}
	for next < 1_500_000 {
		insert(batch())
	}
	const rounds, batchesPerRound = 6, 100
	took := map[bool][]time.Duration{}
	dir, backups, bytes := b.TempDir(), 0, int64(0)
	for b.Loop() {
		for turn := range 2 * rounds {
			backingUp := turn%2 == 1
			ctx, cancel := context.WithCancel(context.Background())
			var wg sync.WaitGroup
			if backingUp {
				wg.Go(func() {
					for ctx.Err() == nil {
						m, err := s.Backup(ctx, fmt.Sprintf("%s/%d-%d", dir, turn, backups), rate)
						if err == nil {
							bytes = m.Bytes()
						}
						backups++
					}
				})
			}
			for range batchesPerRound {
				reqs := batch()
				start := time.Now()
				insert(reqs)
				took[backingUp] = append(took[backingUp], time.Since(start))
			}
			cancel()
			wg.Wait()
		}
	}
	for busy, name := range map[bool]string{false: "quiet", true: "busy"} {
		all := took[busy]
		sum := time.Duration(0)
		for _, d := range all {
			sum += d
		}
		slices.Sort(all)
		b.ReportMetric(float64(len(all)*benchBatch)/sum.Seconds(), name+"-claims/s")
		b.ReportMetric(float64(all[len(all)*99/100])/1e6, name+"-p99-ms")
	}
	b.ReportMetric(float64(backups), "backups")
	b.ReportMetric(float64(bytes)/1e6, "MB")
}
