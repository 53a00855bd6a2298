package presence

import (
	"errors"
	"testing"
)

func TestRequireWaitsForEarlierReleases(t *testing.T) {
	t.Parallel()
	w := newWorld()
	p := &Presence{Config{Notes: w}}
	again, end := w.server(t, "new", func() Report { return Report{Name: "new", Features: Current()} })
	defer end()
	if err := p.Require(t.Context(), ConsumerAliases); err != nil {
		t.Fatalf("with only a current server: %v", err)
	}

	if err := w.PutNote(t.Context(), notePrefix+"old", []byte(`{"name":"old","version":"v0"}`), ForgottenAfter); err != nil {
		t.Fatal(err)
	}
	for _, state := range []string{"running", "silent"} {
		unsupported, ok := errors.AsType[*UnsupportedError](p.Require(t.Context(), ConsumerAliases))
		if !ok || unsupported.Server.ID != "old" {
			t.Fatalf("with a %s server of an earlier release: got %v", state, unsupported)
		}
		w.clock.Advance(ForgottenAfter / 2)
		again()
	}
	if err := p.Require(t.Context(), ConsumerAliases); err != nil {
		t.Fatalf("after its heartbeat expired: %v", err)
	}
}
