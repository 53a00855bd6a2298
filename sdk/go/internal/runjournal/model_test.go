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

	"github.com/warifu/warifu/sdk/go/shared/filelog/disk"
	"github.com/warifu/warifu/sdk/go/shared/filelog/disktest"
)

// The journal logs each run of a handler. Ran ends a run with its completion, Unknown without an
// outcome, and Void as having had no effect. Settled removes the runs that have been reconciled.

// modelRun is the model's view of one run.
type modelRun struct {
	n      int
	handle *Handle // nil after the run has ended or the journal was reopened
	entry  Entry
	// What a reopened journal may contain. durable: the run must be there. ran: its completion
	// must be there. mayRan: its completion may be there. settled: the run must be gone.
	durable, ran, mayRan, settled bool
}

// model drives a journal and tracks what it must return.
type model struct {
	fsys   *disktest.FS // nil in memory
	rng    *rand.Rand
	j      *Journal
	runs   []*modelRun
	next   int
	faulty bool // a disk fault is injected, so calls may fail
}

// The operations include disk faults, crashes and restarts. The journal must never lose an
// acknowledged run, bring back a settled one, or exceed its size limits.
func TestRandomOperationsMatchAModel(t *testing.T) {
	t.Parallel()
	for name, inFiles := range map[string]bool{"memory": false, "files": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rapid.Check(t, func(t *rapid.T) {
				m := &model{rng: rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))}
				// rapid calls "" after every action. Listing begin twice makes it twice as likely.
				actions := map[string]func(*rapid.T){
					"": m.check, "begin": m.begin, "begin 2": m.begin, "ran": m.ran, "void": m.void, "unknown": m.unknown, "settle": m.settle,
				}
				if inFiles {
					m.fsys = disktest.New()
					actions["restart"], actions["crash"], actions["fault"], actions["move"] = m.restart, m.crash, m.fault, m.compact
				}
				m.open(t)
				defer func() { _ = m.j.Close() }()
				t.Repeat(actions)
			})
		})
	}
}

func init() {
	if os.Getenv("WARIFU_SOAK") == "" { // a command-line flag still overrides this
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
	k := &modelRun{n: m.next, entry: unknownOutcomeEntry(m.next)}
	m.next++
	o, err := m.j.Begin(background, sampleRun(k.n))
	if err != nil {
		if !errors.Is(err, ErrFull) && !errors.Is(err, ErrBroken) {
			t.Fatalf("Begin = %v, want nil, ErrFull or ErrBroken", err)
		}
		k.settled = !m.faulty // a refused run can reach the disk only during a fault
	}
	k.handle, k.durable = o, err == nil
	m.runs = append(m.runs, k)
}

// pick returns one of the open runs.
func (m *model) pick(t *rapid.T) *modelRun {
	var open []*modelRun
	for _, k := range m.runs {
		if k.handle != nil {
			open = append(open, k)
		}
	}
	if len(open) == 0 {
		t.Skip("no run is open") // rapid
	}
	return rapid.SampledFrom(open).Draw(t, "run")
}

func (m *model) ran(t *rapid.T) {
	k := m.pick(t)
	size := rapid.SampledFrom([]int{1, 10, 500, 3000, 20_000}).Draw(t, "bytes")
	err := k.handle.Ran(completion(k.n, size))
	if k.mayRan = true; err != nil { // the run stays open
		if !m.faulty {
			t.Fatal(err)
		}
		return
	}
	k.entry, k.ran, k.handle = completedEntry(k.n, size), true, nil
}

func (m *model) void(t *rapid.T) {
	k := m.pick(t)
	must(t, k.handle.Void())
	k.handle, k.durable, k.settled = nil, false, !m.faulty
}

func (m *model) unknown(t *rapid.T) {
	k := m.pick(t)
	must(t, k.handle.Unknown())
	k.handle = nil
}

func (m *model) settle(t *rapid.T) {
	entries, mark, err := m.j.Pending(Mark{}, rapid.IntRange(0, 8).Draw(t, "most"))
	must(t, err)
	err = m.j.Settled(mark)
	if err != nil && !m.faulty {
		t.Fatal(err)
	}
	for _, e := range entries {
		i := slices.IndexFunc(m.runs, func(k *modelRun) bool { return k.entry.EventID == e.EventID })
		k := m.runs[i]
		k.durable, k.settled = false, err == nil // a successful Settled is durable
	}
}

func (m *model) compact(*rapid.T) {
	m.j.compacting.Lock()
	defer m.j.compacting.Unlock()
	m.j.compactBatch(m.j.mu.last)
	_ = m.j.trim()
}

// fault fails one of the next few disk operations, or all of them from that one on.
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
	m.reopen(t)
}

func (m *model) crash(t *rapid.T) {
	old := m.j
	m.fsys = m.fsys.Crash(m.rng)
	m.reopen(t)
	_ = old.Close() // on its own file system
}

// reopen opens the journal again, checks its content against the model, and adopts that content.
func (m *model) reopen(t *rapid.T) {
	m.open(t)
	got, _ := allPending(t, m.j)
	byEventID := map[string]*Entry{}
	for i := range got {
		byEventID[got[i].EventID] = &got[i]
	}
	for _, k := range m.runs {
		e := byEventID[k.entry.EventID]
		delete(byEventID, k.entry.EventID)
		switch {
		case e == nil && k.durable:
			t.Fatalf("run %d is lost", k.n)
		case e == nil:
			k.settled = true // it must not come back later
		case k.settled:
			t.Fatalf("run %d was settled, and is back", k.n)
		case k.ran && !reflect.DeepEqual(&k.entry, e) && omitted(e) == 0:
			t.Fatalf("run %d: %s", k.n, cmp.Diff(&k.entry, e))
		case e.Ran && !k.mayRan:
			t.Fatalf("run %d has a completion, but Ran was never called for it", k.n)
		}
		if k.handle = nil; e != nil {
			k.entry, k.durable, k.ran = *e, true, e.Ran
		}
	}
	if len(byEventID) > 0 {
		t.Fatalf("the journal has runs that were never begun: %v", byEventID)
	}
}

// check compares the pending entries and the sizes with the model after every action.
func (m *model) check(t *rapid.T) {
	got, _ := allPending(t, m.j)
	var want []Entry
	for _, k := range m.runs {
		if k.durable && k.handle == nil {
			want = append(want, k.entry)
		}
	}
	if len(want) != len(got) {
		t.Fatalf("%d entries, want %d", len(got), len(want))
	}
	for i := range want {
		if omitted(&got[i]) != 0 && got[i].EventID == want[i].EventID {
			c := want[i].Completion // a full journal omits the body
			c.Body, c.Omitted, c.SHA256 = nil, got[i].Completion.Omitted, got[i].Completion.SHA256
		}
		if !reflect.DeepEqual(want[i], got[i]) {
			t.Fatalf("entry %d: %s", i, cmp.Diff(want[i], got[i]))
		}
	}
	s := m.j.Stats()
	if s.Waiting != len(got) || s.Bytes > s.BytesMax {
		t.Fatalf("stats = %+v, want %d waiting entries and Bytes within BytesMax", s, len(got))
	}
	if m.fsys != nil && m.j.log.Stats().Bytes > diskBytesMax(BytesMin) {
		t.Fatalf("the log has %d bytes, want at most diskBytesMax", m.j.log.Stats().Bytes)
	}
}

func omitted(e *Entry) int32 {
	if e.Completion == nil {
		return 0
	}
	return e.Completion.Omitted
}
