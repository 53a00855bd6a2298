package subprocess

import "testing"

func TestKillEndsGrandchildren(t *testing.T) {
	t.Parallel()
	cmd := shell("sleep 600 & echo started; wait")
	cmd.WaitDelay = 1 << 62 // Kill returns only once sleep has closed the output pipes
	p := MustStart(t, cmd)
	p.MustAwaitOutput(t, "started")
	p.Kill()
	if p.State().String() != "signal: killed" {
		t.Errorf("state = %v, want signal: killed", p.State())
	}
}
