package runjournal

import (
	"errors"
	"flag"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/warifu/warifu/internal/filelog/disk"
	"github.com/warifu/warifu/internal/filelog/disktest"
)

// known is what the model knows of a run.
type known struct {
	n     int
	begun *Handle // nil once it has ended, or its process has
	entry Entry
	// Of the disk: must says that it is there after a crash; ran that its end is;
	// mayRan that its end may be, settled that it has to be forgotten.
	must, ran, mayRan, settled bool
}

// model is what a journal has to give.
type model struct {
	fsys   *disktest.FS // nil in memory
	rng    *rand.Rand
	j      *Journal
	runs   []*known
	next   int
	faulty bool
}

// TestModel: random calls, faults, crashes and restarts, in memory and in files.
func TestModel(t *testing.T) {
	t.Parallel()
	for name, inFiles := range map[string]bool{"memory": false, "files": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rapid.Check(t, func(t *rapid.T) {
				m := &model{rng: rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))}
				actions := map[string]func(*rapid.T){
					"": m.check, "begin": m.begin, "begin 2": m.begin, "ran": m.ran, "void": m.void, "unknown": m.unknown, "settle": m.settle,
				}
				if inFiles {
					m.fsys = disktest.New()
					actions["restart"], actions["crash"], actions["fault"], actions["move"] = m.restart, m.crash, m.fault, m.move
				}
				m.open(t)
				defer func() { _ = m.j.Close() }()
				t.Repeat(actions)
			})
		})
	}
}

func init() {
	if os.Getenv("WARIFU_SOAK") == "" { // the command line still has the last word
		_ = flag.Set("rapid.checks", "30")
	}
}

func (m *model) open(t *rapid.T) {
	var fsys disk.FS
	if m.fsys != nil {
		m.fsys.Inject(nil)
		fsys = m.fsys
	}
	m.faulty = false
	m.j = openOn(t, fsys)
}

func (m *model) begin(t *rapid.T) {
	k := &known{n: m.next, entry: mayHaveRun(m.next)}
	m.next++
	o, err := m.j.Begin(background, run(k.n))
	if err != nil {
		if !errors.Is(err, ErrFull) && !errors.Is(err, ErrBroken) {
			t.Fatal(err)
		}
		k.settled = !m.faulty // it may come to the disk with a fault only
	}
	k.begun, k.must = o, err == nil
	m.runs = append(m.runs, k)
}

// pick returns one of the runs that are under way.
func (m *model) pick(t *rapid.T) *known {
	var under []*known
	for _, k := range m.runs {
		if k.begun != nil {
			under = append(under, k)
		}
	}
	if len(under) == 0 {
		t.Skip("none is under way") // rapid
	}
	return rapid.SampledFrom(under).Draw(t, "run")
}

func (m *model) ran(t *rapid.T) {
	k := m.pick(t)
	size := rapid.SampledFrom([]int{1, 10, 500, 3000, 20_000}).Draw(t, "bytes")
	err := k.begun.Ran(completion(k.n, size))
	if k.mayRan = true; err != nil { // it stays under way
		if !m.faulty {
			t.Fatal(err)
		}
		return
	}
	k.entry, k.ran, k.begun = ran(k.n, size), true, nil
}

func (m *model) void(t *rapid.T) {
	k := m.pick(t)
	must(t, k.begun.Void())
	k.begun, k.must, k.settled = nil, false, !m.faulty
}

func (m *model) unknown(t *rapid.T) {
	k := m.pick(t)
	must(t, k.begun.Unknown())
	k.begun = nil
}

func (m *model) settle(t *rapid.T) {
	entries, mark, err := m.j.Pending(Mark{}, rapid.IntRange(0, 8).Draw(t, "most"))
	must(t, err)
	err = m.j.Settled(mark)
	if err != nil && !m.faulty {
		t.Fatal(err)
	}
	for _, e := range entries {
		i := slices.IndexFunc(m.runs, func(k *known) bool { return k.entry.EventID == e.EventID })
		k := m.runs[i]
		k.must, k.settled = false, err == nil // what is told is on disk
	}
}

func (m *model) move(*rapid.T) {
	m.j.compacting.Lock()
	defer m.j.compacting.Unlock()
	m.j.compactBatch(m.j.mu.last)
	_ = m.j.trim()
}

func (m *model) fault(t *rapid.T) {
	after := rapid.IntRange(0, 8).Draw(t, "after")
	lasting := rapid.Bool().Draw(t, "lasting")
	cause := rapid.SampledFrom([]error{syscall.ENOSPC, syscall.EIO}).Draw(t, "cause")
	m.faulty = true
	m.fsys.Inject(func(string, string) error {
		if after--; after == -1 || (after < 0 && lasting) {
			return cause
		}
		return nil
	})
}

func (m *model) restart(t *rapid.T) {
	m.fsys.Inject(nil)
	must(t, m.j.Close())
	m.found(t)
}

func (m *model) crash(t *rapid.T) {
	old := m.j
	m.fsys = m.fsys.Crash(m.rng)
	m.found(t)
	_ = old.Close() // on its own file system
}

// found opens what is on the disk, and takes what it finds for what it knows.
func (m *model) found(t *rapid.T) {
	m.open(t)
	got, _ := pending(t, m.j)
	at := map[string]*Entry{}
	for i := range got {
		at[got[i].EventID] = &got[i]
	}
	for _, k := range m.runs {
		e := at[k.entry.EventID]
		delete(at, k.entry.EventID)
		switch {
		case e == nil && k.must:
			t.Fatalf("run %d is lost", k.n)
		case e == nil:
			k.settled = true // for good
		case k.settled:
			t.Fatalf("run %d was settled, and is back", k.n)
		case k.ran && !reflect.DeepEqual(&k.entry, e) && omitted(e) == 0:
			t.Fatalf("run %d: %s", k.n, cmp.Diff(&k.entry, e))
		case e.Ran && !k.mayRan:
			t.Fatalf("run %d has an end that nobody gave it", k.n)
		}
		if k.begun = nil; e != nil {
			k.entry, k.must, k.ran = *e, true, e.Ran
		}
	}
	if len(at) > 0 {
		t.Fatalf("runs that nobody began: %v", at)
	}
}

// check compares with what this process knows.
func (m *model) check(t *rapid.T) {
	got, _ := pending(t, m.j)
	var want []Entry
	for _, k := range m.runs {
		if k.must && k.begun == nil {
			want = append(want, k.entry)
		}
	}
	if len(want) != len(got) {
		t.Fatalf("%d entries, want %d", len(got), len(want))
	}
	for i := range want {
		if omitted(&got[i]) != 0 && got[i].EventID == want[i].EventID {
			c := want[i].Completion // there was no room for its body: see TestFull
			c.Body, c.Omitted, c.SHA256 = nil, got[i].Completion.Omitted, got[i].Completion.SHA256
		}
		if !reflect.DeepEqual(want[i], got[i]) {
			t.Fatalf("entry %d: %s", i, cmp.Diff(want[i], got[i]))
		}
	}
	s := m.j.Stats()
	if s.Waiting != len(got) || s.Bytes > s.BytesMax {
		t.Fatalf("stats %+v, %d entries", s, len(got))
	}
	if m.fsys != nil && m.j.log.Stats().Bytes > diskBytesMax(BytesMin) {
		t.Fatalf("files of %d bytes", m.j.log.Stats().Bytes)
	}
}

func omitted(e *Entry) int32 {
	if e.Completion == nil {
		return 0
	}
	return e.Completion.Omitted
}
