package presence

import (
	"errors"
	"testing"
)

// A feature may be used only when every server that has a heartbeat supports it.
func TestRequireFailsWhileAnEarlierReleaseHasAHeartbeat(t *testing.T) {
	t.Parallel()
	w := newFixture()
	p := &Presence{Config{Notes: w}}
	heartbeat, stop := w.startServer(t, "new", func() Report { return Report{Name: "new", Features: Current()} })
	defer stop()
	if err := p.Require(t.Context(), ConsumerAliases); err != nil {
		t.Fatalf("with only a current server: Require = %v, want nil", err)
	}

	if err := w.PutNote(t.Context(), notePrefix+"old", []byte(`{"name":"old","version":"v0"}`), ForgottenAfter); err != nil {
		t.Fatal(err)
	}
	// The old server sends no more heartbeats. It blocks the feature until ForgottenAfter has passed.
	for _, state := range []string{"running", "silent"} {
		unsupported, ok := errors.AsType[*UnsupportedError](p.Require(t.Context(), ConsumerAliases))
		if !ok || unsupported.Server.ID != "old" {
			t.Fatalf("with a %s server of an earlier release: got %v, want an UnsupportedError that names it", state, unsupported)
		}
		w.clock.Advance(ForgottenAfter / 2)
		heartbeat()
	}
	if err := p.Require(t.Context(), ConsumerAliases); err != nil {
		t.Fatalf("after its heartbeat expired: Require = %v, want nil", err)
	}
}
