package pebble

import "testing"

// Release 0.2.0 wrote no stamp.
func TestCopyOfAnUnstampedStoreDoesNotOpen(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"tar into an empty directory", "rsync that deletes", "rsync in place"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			d := newSite(t)
			d.use("before")
			d.sh("rm data/" + StampName)
			d.save()
			d.use("lost")
			d.sh(waysToPutBack[way])
			d.wantRefused()
			cfg := d.config()
			cfg.AllowUnconfirmed = true
			must(t, mustOpen(t, cfg).Close()) // replaces the log, which was the evidence
			d.wantRefused()
		})
	}
}
