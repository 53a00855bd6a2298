package batch

import "testing"

func TestGather(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		waiting []int // after each turn; the last one stays
		turns   int
	}{
		"nobody":                      {[]int{0}, 1},
		"somebody who stays alone":    {[]int{1}, 2},
		"more, then no more":          {[]int{61, 122, 128}, 4},
		"another sender took them":    {[]int{61, 3, 80}, 2},
		"enough at once":              {[]int{500}, 1},
		"enough in the end":           {[]int{400, 499, 600}, 3},
		"more and more, one by one":   {[]int{1, 2, 3, 4, 5, 6, 7, 8, 9, 10}, gatherYieldsMax},
		"none at first is not waited": {[]int{0, 5}, 1},
	} {
		turns := 0
		gather(500, func() int {
			turns++
			return c.waiting[min(turns, len(c.waiting))-1]
		})
		if turns != c.turns {
			t.Errorf("%s: %d turns, want %d", name, turns, c.turns)
		}
	}
}
