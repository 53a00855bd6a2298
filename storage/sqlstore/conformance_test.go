package sqlstore_test

import (
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
	"github.com/warifu/warifu/storage/storagetest"
)

// The store passes the shared storage suite at both isolation levels. A soak run repeats the suite
// behind Bloom filters, whose errors must not change any result.
func TestConformance(t *testing.T) {
	t.Parallel()
	testdb.Require(t)
	t.Run("read committed", func(t *testing.T) {
		t.Parallel()
		storagetest.Run(t, opener(nil))
	})
	t.Run("serializable", func(t *testing.T) {
		t.Parallel()
		storagetest.Run(t, opener(serializable))
	})
	for name, filter := range map[string]func(storagetest.T, storage.Store) storage.Store{
		"filter on": withRotatingFilter, "filter stale": withLaggingFilter, "filter lies": withRandomFilter,
	} {
		if !soak() {
			continue // random histories run all of them, and so does package bloom
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			open := opener(nil)
			storagetest.Run(t, func(t storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
				return filter(t, open(t, clock, grace))
			})
		})
	}
}
