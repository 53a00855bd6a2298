package sqlstore

import (
	"testing"
	"time"
)

// Each row checks the deadlock_timeout that the store sets on its connections. "" means none.
func TestCockroachDetectsDeadlocksBeforeTheLockTimeout(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name        string
		dialect     Dialect
		lockTimeout time.Duration
		fromURL     string
		want        string
	}{
		{"default", Cockroach, LockTimeoutDefault, "", "20ms"},
		{"never zero, which selects the cluster's delay", Cockroach, time.Millisecond, "", "1ms"},
		{"never later than the cluster's default", Cockroach, time.Minute, "", "100ms"},
		{"the URL overrides it", Cockroach, LockTimeoutDefault, "50ms", "50ms"},
		{"PostgreSQL reserves it for superusers", Postgres, LockTimeoutDefault, "", ""},
	} {
		for _, use := range []purpose{poolTraffic, poolSweeps} {
			s, err := newSession(map[string]string{"deadlock_timeout": c.fromURL}, c.dialect, Config{LockTimeout: c.lockTimeout}, use)
			if got := s.pinned["deadlock_timeout"]; err != nil || got != c.want {
				t.Errorf("%s, %s: got %q, %v; want %q", c.name, poolNames[use], got, err, c.want)
			}
		}
	}
}
