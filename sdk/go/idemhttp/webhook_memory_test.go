package idemhttp

import "testing"

// The budget limits the memory of the bodies that all endpoints are reading. It never shrinks.
func TestBodyBudgetHoldsFiveBodiesAndAtLeast64MiB(t *testing.T) {
	t.Parallel()
	budget := new(BodyBudget)
	for _, c := range []struct{ bodyMax, want int64 }{{12 << 20, 64 << 20}, {25 << 20, 125 << 20}, {1 << 20, 125 << 20}} {
		if got := budget.grow(c.bodyMax).mu.free; got != c.want {
			t.Errorf("after an endpoint for %d bytes: %d bytes, want %d", c.bodyMax, got, c.want)
		}
	}
}
