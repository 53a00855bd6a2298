package inbox_test

import (
	"fmt"
	"testing"
)

// Each event runs in its own transaction, with an UPDATE as its effect.
func BenchmarkRun(b *testing.B) {
	for _, backend := range backends {
		b.Run(backend, func(b *testing.B) {
			s := newStockDB(b, backend)
			in := s.newInbox(b, nil)
			deliver := func(id string) {
				if _, err := s.deliver(b.Context(), in, id, "item", 1); err != nil {
					b.Fatal(err)
				}
			}
			b.Run("new", func(b *testing.B) {
				for i := range b.N {
					deliver(fmt.Sprintf("%d of %d", i, b.N))
				}
			})
			b.Run("replayed", func(b *testing.B) {
				for range b.N {
					deliver("0 of 1")
				}
			})
		})
	}
}
