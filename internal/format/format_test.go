package format

import "testing"

func TestSizeHasThreeDigitsAndAUnit(t *testing.T) {
	t.Parallel()
	for bytes, want := range map[float64]string{0: "0 B", 1000: "1000 B", 4 << 20: "4 MiB", 3 << 29: "1.5 GiB", 64e6: "61 MiB", 1<<20 - 1: "1 MiB", 99.99: "100 B"} {
		if got := Size(bytes); got != want {
			t.Errorf("%v bytes are written %q, want %q", bytes, got, want)
		}
	}
}
