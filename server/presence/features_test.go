package presence

import (
	"errors"
	"testing"
)

// A 0.2.0 server refuses aliases, bindings, webhooks and encodings unless every heartbeat has their bits.
func TestHeartbeatKeepsTheBitsThatTheReleaseReads(t *testing.T) {
	t.Parallel()
	const released = 0b11111
	if got := Current(); got&released != released {
		t.Errorf("Current = %b, want it to include %b", got, released)
	}
}

// A feature may be used only when every server that has a heartbeat supports it.
func TestRequireFailsWhileAServerLacksTheFeature(t *testing.T) {
	t.Parallel()
	w := newFixture()
	p := &Presence{Config{Notes: w}}
	heartbeat, stop := w.startServer(t, "new", func() Report { return Report{Name: "new", Features: Current()} })
	defer stop()
	if err := p.Require(t.Context(), RenameLocks); err != nil {
		t.Fatalf("with only a current server: Require = %v, want nil", err)
	}

	if err := w.PutNote(t.Context(), notePrefix+"old", []byte(`{"name":"old","version":"v0.2.0","features":31}`), ForgottenAfter); err != nil {
		t.Fatal(err)
	}
	// A store that allows only one server may still have the heartbeat of a crashed one.
	if err := (&Presence{Config{Notes: w, SoleServer: true}}).Require(t.Context(), RenameLocks); err != nil {
		t.Fatalf("on a sole server: Require = %v, want nil", err)
	}
	// The old server sends no more heartbeats. It blocks the feature until ForgottenAfter has passed.
	for _, state := range []string{"running", "silent"} {
		unsupported, ok := errors.AsType[*UnsupportedError](p.Require(t.Context(), RenameLocks))
		if !ok || unsupported.Server.ID != "old" {
			t.Fatalf("with a %s 0.2.0 server: got %v, want an UnsupportedError that names it", state, unsupported)
		}
		w.clock.Advance(ForgottenAfter / 2)
		heartbeat()
	}
	if err := p.Require(t.Context(), RenameLocks); err != nil {
		t.Fatalf("after its heartbeat expired: Require = %v, want nil", err)
	}
}
