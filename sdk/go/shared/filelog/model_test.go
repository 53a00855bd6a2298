package filelog

import (
	"context"
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"

	"pgregory.net/rapid"

	"github.com/warifu/warifu/sdk/go/shared/filelog/disktest"
)

// model tracks what a log must hold: every record that was acknowledged and not removed,
// in order. It may also hold records whose append failed, and nothing else.
type model struct {
	fsys    *disktest.FS
	log     *Log
	rng     *rand.Rand
	faulty  bool
	next    int
	acked   []int          // acknowledged, in order
	maybe   map[int]bool   // the append failed, so the log may or may not hold them
	known   map[Cursor]int // the record first read at each cursor
	removed Cursor
	last    Cursor // the largest that was read
}

func TestLogMatchesModelUnderRandomFaultsAndCrashes(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		m := &model{fsys: disktest.New(), maybe: map[int]bool{}, known: map[Cursor]int{}}
		m.rng = rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		m.open(t)
		defer func() { _ = m.log.Close() }()
		t.Repeat(map[string]func(*rapid.T){
			"":        m.check,
			"append":  m.append,
			"remove":  m.remove,
			"restart": m.restart,
			"crash":   m.crash,
			"fault":   m.fault,
		})
	})
}

func (m *model) open(t *rapid.T) {
	m.fsys.Inject(nil)
	m.faulty = false
	var err error
	if m.log, err = tryOpen(m.fsys); err != nil {
		t.Fatal(err)
	}
}

func (m *model) append(t *rapid.T) {
	n := rapid.IntRange(1, 12).Draw(t, "records")
	_, err := m.log.Append(context.Background(), newBatch(m.next, m.next+n))
	if err != nil && !errors.Is(err, ErrFull) && !errors.Is(err, ErrBroken) {
		t.Fatalf("Append: %v, want success, ErrFull or ErrBroken", err)
	}
	for i := m.next; i < m.next+n; i++ {
		if err == nil {
			m.acked = append(m.acked, i)
		} else {
			m.maybe[i] = true
		}
	}
	m.next += n
}

func (m *model) remove(t *rapid.T) {
	upTo := Cursor(rapid.Uint64Range(0, uint64(m.last)).Draw(t, "up to"))
	if rapid.Bool().Draw(t, "all") {
		upTo = m.last
	}
	m.removed = max(m.removed, upTo) // also when it fails half way
	err := m.log.Remove(upTo)
	if err != nil && !m.faulty && !errors.Is(err, ErrBroken) {
		t.Fatalf("Remove failed without a fault: %v", err)
	}
	if err == nil && upTo == m.last && upTo > 0 && m.log.Stats().Records > 0 {
		t.Fatalf("%d records remain after removing all, want 0", m.log.Stats().Records)
	}
}

func (m *model) restart(t *rapid.T) {
	m.fsys.Inject(nil)
	if err := m.log.Close(); err != nil {
		t.Fatal(err)
	}
	m.open(t)
}

func (m *model) crash(t *rapid.T) {
	old := m.log
	m.fsys = m.fsys.Crash(m.rng)
	m.open(t)
	_ = old.Close() // it has the old file system, so this cannot affect the new log
}

// fault lets some operations pass and fails one, or all, from then on.
func (m *model) fault(t *rapid.T) {
	after := rapid.IntRange(0, 8).Draw(t, "after")
	lasting := rapid.Bool().Draw(t, "lasting")
	m.faulty = true
	cause := rapid.SampledFrom([]error{syscall.ENOSPC, syscall.EIO}).Draw(t, "cause")
	m.fsys.Inject(func(op, _ string) error {
		if op == "read" || op == "list" {
			return nil // check must be able to read
		}
		if after--; after == -1 || (after < 0 && lasting) {
			return cause
		}
		return nil
	})
}

// check reads the whole log and compares it with the model.
func (m *model) check(t *rapid.T) {
	var got []int
	var previous Cursor
	for f, err := range m.log.All(0) {
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range decodeRecords(&f) {
			if previous != 0 && r.cursor != previous+1 {
				t.Fatalf("cursor %d follows %d", r.cursor, previous)
			}
			if was, ok := m.known[r.cursor]; ok && was != r.n {
				t.Fatalf("cursor %d was record %d and is record %d", r.cursor, was, r.n)
			}
			previous, m.known[r.cursor] = r.cursor, r.n
			got = append(got, r.n)
		}
	}
	m.last = max(m.last, previous)
	for c, n := range m.known { // a record that was read must stay until it is removed
		if c > m.removed && (len(got) == 0 || c > previous) {
			t.Fatalf("record %d at %d is gone", n, c)
		}
	}
	// Acknowledged records that were not removed must appear in order. Only records of
	// failed appends may appear among them.
	gone := map[int]bool{}
	for c, n := range m.known {
		gone[n] = c <= m.removed
	}
	i := 0
	for _, n := range m.acked {
		for i < len(got) && m.maybe[got[i]] {
			i++
		}
		if i < len(got) && got[i] == n {
			i++
		} else if !gone[n] {
			t.Fatalf("acknowledged record %d is missing from %v", n, got)
		}
	}
	for ; i < len(got); i++ {
		if !m.maybe[got[i]] {
			t.Fatalf("record %d is unexpected or out of order", got[i])
		}
	}
	if s := m.log.Stats(); s.Records != uint64(len(got)) {
		t.Fatalf("Stats().Records = %d, but %d records were read", s.Records, len(got))
	}
}
