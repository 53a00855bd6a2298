package pebble

import (
	"fmt"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Each of the 20 consumers costs one seek in every level of the LSM tree.
func BenchmarkListConsumers(b *testing.B) {
	const consumers = 20
	for _, records := range []int{50_000, 500_000} {
		b.Run(fmt.Sprint(records, " records"), func(b *testing.B) {
			s, err := Open(Config{Dir: b.TempDir(), Clock: time.Now})
			if err != nil {
				b.Fatal(err)
			}
			defer s.Close() //nolint:errcheck // the benchmark is over
			reqs := make([]claim.Request, claim.BatchItemsMax)
			for n := 0; n < records; {
				for i := range reqs {
					key := claim.Key{Tenant: 1, Consumer: fmt.Sprint("c", n%consumers), EventID: fmt.Sprint(n)}
					reqs[i] = claim.Request{Key: key, Attempt: claim.AttemptID{1}, Lease: time.Minute, Policy: claim.DefaultPolicy(), InsertBefore: claim.Never}
					n++
				}
				if _, err := s.InsertOrGet(b.Context(), reqs); err != nil {
					b.Fatal(err)
				}
			}
			if err := s.flushNow(b.Context()); err != nil {
				b.Fatal(err)
			}
			for b.Loop() {
				if names, err := s.Consumers(b.Context(), storage.ConsumerQuery{Tenant: 1, Limit: storage.ListLimitMax}); len(names) != consumers {
					b.Fatalf("Consumers = %v, %v; want %d names", names, err, consumers)
				}
			}
		})
	}
}
