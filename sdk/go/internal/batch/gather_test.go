package batch

import "testing"

// Before it sends a batch of at most 500, a sender yields so that more calls can join. It stops after
// the first yield that leaves the queue full, or no longer than before.
func TestGatherYieldsWhileTheQueueGrows(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		waiting []int // the queue length after each yield; the last one repeats
		yields  int
	}{
		"empty queue":                   {[]int{0}, 1},
		"a single call":                 {[]int{1}, 2},
		"grows, then stops":             {[]int{61, 122, 128}, 4},
		"another sender took the calls": {[]int{61, 3, 80}, 2},
		"full at once":                  {[]int{500}, 1},
		"full in the end":               {[]int{400, 499, 600}, 3},
		"keeps growing":                 {[]int{1, 2, 3, 4, 5, 6, 7, 8, 9, 10}, gatherYieldsMax},
		"empty at first":                {[]int{0, 5}, 1},
	} {
		yields := 0
		gather(500, func() int {
			yields++
			return c.waiting[min(yields, len(c.waiting))-1]
		})
		if yields != c.yields {
			t.Errorf("%s: %d yields, want %d", name, yields, c.yields)
		}
	}
}
