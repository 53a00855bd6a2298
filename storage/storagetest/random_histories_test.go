package storagetest_test

import (
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storagetest"
)

// Histories runs random sequences of calls on the in-memory reference store (the model) and on each
// backend. It compares their results and checks the claim invariants. With a second model as the
// backend, this tests the harness itself.
func TestRandomHistoriesAgreeBetweenTwoModels(t *testing.T) {
	t.Parallel()
	storagetest.Histories(t, map[string]storagetest.Backend{
		"another model": {Open: openModel, Reopen: reopenModel},
	})
}

func reopenModel(_ storagetest.T, s storage.Store, _ *storagetest.Clock, _ time.Duration) storage.Store {
	return s.(*storagetest.Model).Reopen()
}
