package pebble

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage/storagetest"
)

// Each store runs for a year after its backup, and is then restored on a machine
// whose clock is behind.
func TestFencingTokensRiseAcrossRestoresWithTheClockBehind(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	clock, fs := storagetest.NewClock(epoch), vfs.NewMem()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	for i, behind := range []time.Duration{48 * time.Hour, year, 50 * year} {
		name := fmt.Sprint("backup", i)
		claimOne(t, s, "before-"+name, testRng())
		if _, err := s.Backup(t.Context(), name, 0); err != nil {
			t.Fatal(err)
		}
		clock.Advance(year)
		lost := claimOne(t, s, name, testRng())
		clock = storagetest.NewClock(clock.Now().Add(-behind))
		s = restoreAndOpen(t, fs, name, "from-"+name, clock)
		if again := claimOne(t, s, name, testRng()); again.Fence <= lost.Fence {
			t.Errorf("clock %v behind: fence = %d, want above the lost store's %d", behind, again.Fence, lost.Fence)
		}
		clock.Advance(behind)
	}
}
