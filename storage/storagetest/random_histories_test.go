package storagetest_test

import (
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storagetest"
)

// This exercises the scripts, the comparison and the invariants without any driver.
func TestRandomHistoriesAgreeBetweenTwoModels(t *testing.T) {
	t.Parallel()
	storagetest.Histories(t, map[string]storagetest.Backend{
		"another model": {Open: openModel, Reopen: reopenModel},
	})
}

func reopenModel(_ storagetest.T, s storage.Store, _ *storagetest.Clock, _ time.Duration) storage.Store {
	return s.(*storagetest.Model).Reopen()
}
