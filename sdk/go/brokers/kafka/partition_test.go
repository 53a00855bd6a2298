package kafka

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func deliverAll(offsets ...int64) (*partition, []*slot) {
	p := &partition{}
	for _, offset := range offsets {
		p.buffered = append(p.buffered, &kgo.Record{Offset: offset})
	}
	var slots []*slot
	for r, s := p.next(uncommittedMax); r != nil; r, s = p.next(uncommittedMax) {
		s.outputs = []*kgo.Record{r}
		slots = append(slots, s)
	}
	return p, slots
}

func TestCommitIsTheSettledPrefix(t *testing.T) {
	t.Parallel()
	p, slots := deliverAll(100, 101, 102, 110)
	for _, step := range []struct {
		settle int
		want   int64
	}{{0, 101}, {2, 101}, {1, 103}, {3, 111}} {
		if p.settle(slots[step.settle]); p.commit.Offset != step.want {
			t.Fatalf("after record %d: commit %d, want %d", step.settle, p.commit.Offset, step.want)
		}
	}
}

func TestOutputsFollowOffsetOrder(t *testing.T) {
	t.Parallel()
	offsets := []int64{0, 3, 4, 9, 10, 11, 50}
	for seed := range uint64(50) {
		p, slots := deliverAll(offsets...)
		var got []int64
		for _, i := range rand.New(rand.NewPCG(seed, 0)).Perm(len(slots)) {
			p.settle(slots[i])
			for _, r := range collect([]*partition{p}).outputs {
				got = append(got, r.Offset)
			}
		}
		if !slices.Equal(got, offsets) || !p.idle() {
			t.Fatalf("seed %d: outputs %v", seed, got)
		}
	}
}

func TestUnsettledRecordBoundsTheWindow(t *testing.T) {
	t.Parallel()
	p, slots := deliverAll(make([]int64, uncommittedMax+1)...)
	for _, s := range slots[1:] {
		p.settle(s)
	}
	if r, _ := p.next(uncommittedMax); r != nil || len(slots) != uncommittedMax || p.commit != nil {
		t.Errorf("delivered %d records and then %v; commit %v", len(slots), r, p.commit)
	}
}
