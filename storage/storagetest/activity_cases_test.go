package storagetest

import (
	"testing"

	"github.com/warifu/warifu/storage/activity"
)

func TestInMemoryActivityStorePassesTheConformanceSuite(t *testing.T) {
	t.Parallel()
	RunActivity(t, func(_ T, clock *Clock) (ActivityHandle, func() ActivityHandle) {
		h := ActivityHandle{Records: NewModel(clock.Now, testGrace), Activity: &activity.Memory{}}
		return h, func() ActivityHandle { return h }
	})
}
