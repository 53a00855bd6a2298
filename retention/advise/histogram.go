package advise

import (
	"math"
	"math/bits"
	"time"
)

// Buckets is the number of buckets in [Ages]. The first bucket is below 1 s, and the others start
// at powers of two seconds. The last is unbounded and starts at 2^26 s, beyond any redelivery
// window.
const Buckets = 28

// Ages is a histogram of how old events were when they were redelivered. The zero value is empty.
type Ages struct {
	Counts [Buckets]uint64
	Max    time.Duration // the exact maximum
}

// Bucket returns the bucket index for an age. A negative age, from clock skew, counts as 0.
func Bucket(age time.Duration) int {
	return min(bits.Len64(uint64(max(age, 0)/time.Second)), Buckets-1)
}

// Lower returns a bucket's inclusive lower bound.
func Lower(bucket int) time.Duration {
	if bucket == 0 {
		return 0
	}
	return time.Second << (bucket - 1)
}

// Upper returns a bucket's exclusive upper bound, or the maximum duration for the last bucket.
func Upper(bucket int) time.Duration {
	if bucket == Buckets-1 {
		return math.MaxInt64
	}
	return time.Second << bucket
}

// Note counts one age.
func (a *Ages) Note(age time.Duration) {
	a.Counts[Bucket(age)]++
	a.Max = max(a.Max, age)
}

// Add merges b into a.
func (a *Ages) Add(b *Ages) {
	for i, n := range b.Counts {
		a.Counts[i] += n
	}
	a.Max = max(a.Max, b.Max)
}

// Total returns the number of samples.
func (a *Ages) Total() (n uint64) {
	for _, c := range a.Counts {
		n += c
	}
	return n
}

// Quantile returns an upper bound on the q-quantile, or 0 if there are no samples.
func (a *Ages) Quantile(q float64) time.Duration {
	rank, seen := uint64(math.Ceil(q*float64(a.Total()))), uint64(0)
	for i, n := range a.Counts {
		if seen += n; n > 0 && seen >= rank {
			return min(Upper(i), a.Max)
		}
	}
	return 0
}

// Beyond returns lower and upper bounds on the number of ages greater than d.
func (a *Ages) Beyond(d time.Duration) (least, most uint64) {
	if a.Max <= d {
		return 0, 0
	}
	for i, n := range a.Counts {
		if Lower(i) > d {
			least += n
		}
		if Upper(i) > d {
			most += n
		}
	}
	return max(least, 1), most // the largest sample is known to exceed d
}
