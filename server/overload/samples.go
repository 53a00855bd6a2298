package overload

import (
	"cmp"
	"slices"
	"time"
)

// The server adapts its limit on concurrent calls to their latency. A sample is one call's latency,
// and a window is the sampling period between two updates of the limit.
const (
	// A window lasts at least windowMin, which is much longer than a call but short enough to react
	// to overload quickly. A window with few samples lasts up to windowMax.
	windowMin = 100 * time.Millisecond
	windowMax = time.Second
	// windowSamples is the number of samples needed to close a window before windowMax.
	windowSamples = 16
	// After windowDense samples, only one call in denseStep is timed, which saves clock reads.
	windowDense = 64
	denseStep   = 8
	// A window keeps its latest samplesMax samples.
	samplesMax = 256
	// medianMin is the number of samples needed for a median.
	medianMin = 5
)

// kind combines a call's priority class and batch size bucket. Calls of one kind should have
// similar latency.
type kind uint8

// sizes holds the upper bounds of the batch size buckets. A final bucket is unbounded.
var sizes = [...]int{1, 16, 128}

const kinds = Classes * (len(sizes) + 1)

func kindOf(class Class, items int) kind {
	size := 0
	for size < len(sizes) && items > sizes[size] {
		size++
	}
	return kind(int(class)*(len(sizes)+1) + size) //nolint:gosec // less than kinds, which fits a uint8
}

func (k kind) class() Class { return Class(k / kind(len(sizes)+1)) }

type sample struct {
	kind    kind
	latency time.Duration
}

// window keeps the latest samples since it was cleared.
type window struct {
	seen    int
	samples [samplesMax]sample
	scratch [samplesMax]float64
}

func (w *window) add(s sample) {
	w.samples[w.seen%samplesMax] = s
	w.seen++
}

func (w *window) clear() { w.seen = 0 }

func (w *window) kept() []sample { return w.samples[:min(w.seen, samplesMax)] }

// eachKind visits each kind that has at least medianMin samples. It sorts the samples in place.
func (w *window) eachKind(visit func(k kind, n int, median time.Duration)) {
	kept := w.kept()
	slices.SortFunc(kept, func(a, b sample) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.latency, b.latency))
	})
	for len(kept) > 0 {
		n := 1
		for n < len(kept) && kept[n].kind == kept[0].kind {
			n++
		}
		if n >= medianMin {
			visit(kept[0].kind, n, max(1, kept[n/2].latency))
		}
		kept = kept[n:]
	}
}

// median returns the median value of the samples, or 0 if there are fewer than medianMin.
func (w *window) median(value func(sample) float64) float64 {
	all := w.scratch[:0]
	for _, s := range w.kept() {
		all = append(all, value(s))
	}
	if len(all) < medianMin {
		return 0
	}
	slices.Sort(all)
	return all[len(all)/2]
}
