package replication

import "testing"

func TestRequiredStandbyCountFollowsThePostgresSettings(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		names, level string // synchronous_standby_names and synchronous_commit
		want         int
	}{
		{"", "on", 0}, {"*", "off", 0}, {"*", "local", 0},
		// A list without a count needs one standby. "2, 3" and the quoted "2 (a)" are standby names.
		{"*", "on", 1}, {"a, b", "remote_write", 1}, {"2, 3", "on", 1}, {`"2 (a)"`, "on", 1},
		{"2 (a, b)", "on", 2}, {"FIRST 2(a, b, c)", "remote_apply", 2}, {" any 3 (*)", "on", 3},
	} {
		if got := required(c.names, c.level); got != c.want {
			t.Errorf("required(%q, %q) = %d, want %d", c.names, c.level, got, c.want)
		}
	}
}
