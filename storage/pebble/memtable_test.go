package pebble

import (
	"bytes"
	"fmt"
	"hash/maphash"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

func putOp(dst []byte, kind byte, bucket int64, key, value string) []byte {
	start := len(dst)
	dst = append(beginOp(dst, kind, bucket, []byte(key)), value...)
	endOp(dst, start)
	return dst
}

func TestOpsRoundTripAndTruncatedOnesAreRejected(t *testing.T) {
	t.Parallel()
	var b []byte
	want := []op{
		{kind: opValue, key: []byte("bk"), value: []byte("body")},
		{kind: opRecord, bucket: -3, key: []byte("rk"), value: []byte("v")},
		{kind: opRecordDue, bucket: 1 << 60, key: []byte("rk2"), value: bytes.Repeat([]byte("v"), 70_000)},
		{kind: opDelete, key: []byte("rk")},
		{kind: opDeleteRange, key: []byte("x1"), value: []byte("x2")},
	}
	for _, o := range want {
		b = putOp(b, o.kind, o.bucket, string(o.key), string(o.value))
	}
	whole := b
	for _, o := range want {
		got, ok := parseOp(b)
		if !ok || got.kind != o.kind || got.bucket != o.bucket || !bytes.Equal(got.key, o.key) || !bytes.Equal(got.value, o.value) {
			t.Fatalf("%+v was parsed as %+v", o, got)
		}
		for n := range min(got.size, 100) {
			if _, ok := parseOp(b[:n]); ok {
				t.Fatalf("parseOp accepted the first %d of %d bytes", n, got.size)
			}
		}
		b = b[got.size:]
	}
	if !newMemtable(maphash.MakeSeed()).add(whole) {
		t.Fatal("the memtable rejected valid operations")
	}
	if newMemtable(maphash.MakeSeed()).add(whole[:len(whole)-1]) {
		t.Fatal("the memtable accepted a truncated operation")
	}
}

// opRecordDue marks a record that needs an expiry index entry. A later opRecord keeps the mark.
func TestMemtableMatchesAMapUnderRandomOperations(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	m := newMemtable(maphash.MakeSeed())
	want := map[string]op{}
	due := map[string]bool{}
	for range 20_000 {
		key := fmt.Sprintf("r%05d", rng.IntN(6000))
		kind := []byte{opRecord, opRecordDue, opDelete}[rng.IntN(3)]
		value := ""
		if kind != opDelete {
			value = string(randomBytes(rng, rng.IntN(200)))
		}
		if !m.add(putOp(nil, kind, 5, key, value)) {
			t.Fatal("the memtable rejected a valid operation")
		}
		due[key] = kind == opRecordDue || kind == opRecord && due[key]
		want[key] = op{kind: kind, value: []byte(value)}
	}
	for key, w := range want {
		got, ok := m.get(maphash.String(m.seed, key), []byte(key))
		if !ok || (got.kind == opDelete) != (w.kind == opDelete) || !bytes.Equal(got.value, w.value) {
			t.Fatalf("%s is %+v, want %+v", key, got, w)
		}
	}
	if _, ok := m.get(maphash.String(m.seed, "r"), []byte("r")); ok {
		t.Fatal("get found a key that was never written")
	}
	seen := 0
	m.eachNewest(func(_ ref, o op) {
		seen++
		if (o.kind == opRecordDue) != due[string(o.key)] {
			t.Errorf("%s needs an index entry: %v, want %v", o.key, o.kind == opRecordDue, due[string(o.key)])
		}
		if w := want[string(o.key)]; !bytes.Equal(o.value, w.value) {
			t.Errorf("%s: eachNewest returned an older operation", o.key)
		}
	})
	if seen != len(want) {
		t.Errorf("eachNewest visited %d operations, want %d", seen, len(want))
	}
}

// The keys have long or short common prefixes, or are prefixes of each other.
func TestMemtableSortsKeysInByteOrder(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	generators := map[string]func() string{
		"random":    func() string { return "r" + string(randomBytes(rng, 16)) },
		"zeros":     func() string { return "r" + string(make([]byte, rng.IntN(300))) },
		"few bytes": func() string { return "r" + fmt.Sprintf("%0*b", 1+rng.IntN(40), rng.IntN(4)) },
		"consumers": func() string { return fmt.Sprintf("r00000000consumer-%d\x00event-%d", rng.IntN(3), rng.IntN(1e6)) },
	}
	for name, key := range generators {
		m := newMemtable(maphash.MakeSeed())
		var want []string
		for range 3000 {
			k := key()
			m.add(putOp(nil, opRecord, 0, k, ""))
			want = append(want, k)
		}
		slices.Sort(want)
		want = slices.Compact(want)
		var items []sortItem
		m.eachNewest(func(r ref, o op) { items = append(items, sortItem{eightBytes(o.key[len(m.shared):]), r}) })
		m.sort(items, len(m.shared))
		if len(items) != len(want) {
			t.Fatalf("%s: %d items, want %d", name, len(items), len(want))
		}
		for i := range items {
			if got := string(m.at(items[i].r).key); got != want[i] {
				t.Fatalf("%s: %q is at index %d, want %q", name, got, i, want[i])
			}
		}
	}
}

func TestPagesOfAnySizeYieldTheNewestOpOfEachKey(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(testseed.New(t), 1))
	chunks := make([][]byte, 4)
	want := map[string]string{}
	for i := range 2000 {
		key := fmt.Sprint("r", rng.IntN(300))
		want[key] = fmt.Sprint(i)
		chunks[i/500] = putOp(chunks[i/500], opRecord, 0, key, want[key])
	}
	for _, reverse := range []bool{false, true} {
		for _, limit := range []int{1, 7, 60, len(want), 1000} {
			var keys []string
			for rest, more := (keyRange{recordLower, recordUpper, reverse}), true; more; {
				var ops []op
				ops, rest, more = newestOps(chunks, rest, limit)
				for _, o := range ops {
					if keys = append(keys, string(o.key)); string(o.value) != want[string(o.key)] {
						t.Fatalf("limit %d: %s has an older value", limit, o.key)
					}
				}
			}
			if reverse {
				slices.Reverse(keys)
			}
			if !slices.Equal(keys, slices.Sorted(maps.Keys(want))) {
				t.Errorf("limit %d: keys = %v, want every key once, in order", limit, keys)
			}
		}
	}
}
