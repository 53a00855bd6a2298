package testseed

import (
	"fmt"
	"strings"
	"testing"
)

type recorder struct {
	logged string
	failed bool
}

func (*recorder) Helper()                           {}
func (r *recorder) Logf(format string, args ...any) { r.logged = fmt.Sprintf(format, args...) }
func (r *recorder) Fatalf(string, ...any)           { r.failed = true }

func TestLoggedSeedReplays(t *testing.T) {
	t.Setenv(Variable, "")
	var r recorder
	seed := New(&r)
	if New(&recorder{}) == seed {
		t.Error("two runs without the variable got the same seed")
	}
	name, value, _ := strings.Cut(r.logged, "=")
	t.Setenv(name, value)
	if replayed := New(&r); replayed != seed || r.failed {
		t.Errorf("%s replays seed %d, want %d", r.logged, replayed, seed)
	}
}

func TestInvalidSeedFails(t *testing.T) {
	for _, text := range []string{"-1", "seed", "18446744073709551616"} {
		t.Setenv(Variable, text)
		var r recorder
		if New(&r); !r.failed {
			t.Errorf("%q was accepted", text)
		}
	}
}
