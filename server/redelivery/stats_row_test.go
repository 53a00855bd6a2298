package redelivery

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/advise"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// deltaOf is one redelivery of a consumer.
func deltaOf(consumer string, age time.Duration) *delta {
	s := &series{window: time.Hour, retention: 2 * time.Hour}
	s.ages.observe(age)
	d := &delta{key: seriesKey{1, consumer}, series: s, total: s.read()}
	d.counts = d.total
	return d
}

// TestSheetsFit: whatever is counted of however many consumers, one change has
// room for all sheets of a tenant, and one row for each.
func TestSheetsFit(t *testing.T) {
	t.Parallel()
	var full shard
	for i := range SheetConsumersMax {
		e := entry{Consumer: strings.Repeat("x", claim.ConsumerCharsMax-2) + fmt.Sprintf("%02d", i), Window: math.MaxInt64, Retention: math.MaxInt64, Since: claim.Never, Until: claim.Never}
		c := counts{Late: math.MaxUint64, Gaps: math.MaxUint64}
		for b := range advise.Buckets {
			c.Ages.Counts[b], c.TooOld.Counts[b] = math.MaxUint64, math.MaxUint64
		}
		c.Ages.Max, c.TooOld.Max = math.MaxInt64, math.MaxInt64
		e.set(&c)
		full.Consumers = append(full.Consumers, e)
	}
	m, _ := New(Config{Clock: func() time.Time { return time.Unix(1, 0) }})
	rows, deltas := map[registry.ID]shardRow{}, []*delta{}
	for n := range Sheets {
		rows[jobID(1, n)] = shardRow{shard: full}
	}
	for i := 0; len(deltas) < Sheets; i++ { // one consumer on each sheet
		if name := fmt.Sprint("c", i); shardOf(name) == len(deltas) {
			deltas = append(deltas, deltaOf(name, time.Second))
		}
	}
	c, entries, evicted := m.buildChange(1, rows, deltas)
	if _, err := c.Prepare(); err != nil || len(c.Jobs) != Sheets || len(entries) != Sheets || evicted != Sheets {
		t.Errorf("%d rows, %d entries, %d evicted: %v", len(c.Jobs), len(entries), evicted, err)
	}
	c, _, _ = m.buildChange(1, map[registry.ID]shardRow{jobID(1, 0): {shard: full}}, nil)
	if len(c.Jobs) != 0 {
		t.Errorf("nothing new makes %d rows", len(c.Jobs))
	}
}

// TestFullSheet: the consumer that was not met for the longest time leaves.
func TestFullSheet(t *testing.T) {
	t.Parallel()
	var s shard
	for i := range SheetConsumersMax {
		if _, evicted, ok := s.add(deltaOf(fmt.Sprint("c", i), time.Second), claim.Time(100+(i+5)%SheetConsumersMax)); evicted != 0 || !ok {
			t.Fatalf("c%d: %d evicted", i, evicted)
		}
	}
	_, evicted, ok := s.add(deltaOf("new", time.Second), 200)
	if evicted != 1 || !ok || len(s.Consumers) != SheetConsumersMax {
		t.Fatalf("%d evicted, %d left", evicted, len(s.Consumers))
	}
	for i := range s.Consumers {
		if s.Consumers[i].Consumer == fmt.Sprint("c", SheetConsumersMax-5) {
			t.Error("the one that was met first is still there")
		}
	}
}

// TestUnreadableSheet: what cannot be read begins anew, and what a later version
// with more buckets has counted is not lost.
func TestUnreadableSheet(t *testing.T) {
	t.Parallel()
	if r := rowOf(&registry.Job{Params: []byte(`{"consumers":7}`)}); len(r.Consumers) != 0 {
		t.Errorf("%+v", r.shard)
	}
	later := storedAges{Counts: make([]uint64, advise.Buckets+2)}
	later.Counts[advise.Buckets-1], later.Counts[advise.Buckets+1] = 2, 3
	if a := later.read(); a.Counts[advise.Buckets-1] != 5 {
		t.Errorf("%v", a.Counts)
	}
}

// TestConcurrentCounts: nothing that many count at once is lost, whoever reads.
func TestConcurrentCounts(t *testing.T) {
	t.Parallel()
	m, _ := New(Config{Clock: func() time.Time { return time.Unix(1, 0) }})
	const writers, each = 4, 2000
	var done sync.WaitGroup
	for w := range writers {
		done.Go(func() {
			for i := range each {
				m.Duplicate(of(1, fmt.Sprint("c", i%7)), time.Duration(w*each+i)*time.Second)
				if i%500 == 0 {
					_, _ = m.Observed(t.Context(), 1, "c0")
				}
			}
		})
	}
	done.Wait()
	var sum advise.Ages
	for i := range 7 {
		o, err := m.Observed(t.Context(), 1, fmt.Sprint("c", i))
		if err != nil {
			t.Fatal(err)
		}
		sum.Add(&o.Ages)
	}
	if sum.Total() != writers*each || sum.Max != (writers*each-1)*time.Second {
		t.Errorf("%d, up to %v", sum.Total(), sum.Max)
	}
}

// BenchmarkDuplicate is the price of a duplicate: at most 20 ns. Grants pay nothing.
func BenchmarkDuplicate(b *testing.B) {
	m, _ := New(Config{Clock: time.Now})
	for i := range 1000 {
		m.Duplicate(of(claim.TenantID(i%10+1), fmt.Sprint("consumer-", i)), time.Second)
	}
	o := of(8, "consumer-777")
	b.ReportAllocs()
	for b.Loop() {
		m.Duplicate(o, 17*time.Minute)
	}
}
