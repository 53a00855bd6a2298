package runjournal

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/warifu/warifu/internal/filelog/disk"
	"github.com/warifu/warifu/internal/filelog/disktest"
)

// childPath makes this process the one that TestKilled kills.
const childPath = "WARIFU_RUNS_CHILD"

func TestMain(m *testing.M) {
	if path := os.Getenv(childPath); path != "" {
		child(path)
	}
	goleak.VerifyTestMain(m)
}

var start = time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC)

func clock() time.Time { return start }

// fatal is what tests and rapid's checks have in common.
type fatal interface {
	Helper()
	Fatal(args ...any)
	Fatalf(format string, args ...any)
}

// tryOpen opens a small journal: on fsys, or in memory when that is nil.
func tryOpen(fsys disk.FS) (*Journal, error) {
	cfg := Config{BytesMax: BytesMin, Clock: clock, fs: fsys}
	if fsys != nil {
		cfg.Path = "runs"
	}
	return Open(cfg)
}

func openOn(t fatal, fsys disk.FS) *Journal {
	t.Helper()
	j, err := tryOpen(fsys)
	if err != nil {
		t.Fatal(err)
	}
	return j
}

// both runs a test in memory and in files.
func both(t *testing.T, test func(t *testing.T, fsys disk.FS)) {
	t.Helper()
	for name, fsys := range map[string]disk.FS{"memory": nil, "files": disktest.New()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, fsys)
		})
	}
}

func run(n int) Run {
	return Run{
		Consumer: "inventory", EventID: fmt.Sprintf("order-%d", n), AttemptID: fmt.Sprintf("attempt-%d", n),
		Digests: []Digest{{"sha256/order.v1", []byte{1, 2, byte(n)}}, {"raw-sha256", []byte{3}}}, At: start.Add(time.Duration(n) * time.Second),
	}
}

// completion has a body of some bytes.
func completion(n, bytes int) Completion {
	return Completion{
		Outcome: int32(1 + n%2), Body: []byte(strings.Repeat(string(rune('a'+n%26)), bytes)), ContentType: "text/plain",
		Metadata: map[string]string{"n": fmt.Sprint(n), "a": "b"},
	}
}

func begin(t fatal, j *Journal, n int) *Handle {
	t.Helper()
	o, err := j.Begin(background, run(n))
	if err != nil {
		t.Fatalf("begin %d: %v", n, err)
	}
	return o
}

func must(t fatal, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// pending is all there is.
func pending(t fatal, j *Journal) ([]Entry, Mark) {
	t.Helper()
	entries, m, err := j.Pending(Mark{}, 1<<20)
	must(t, err)
	return entries, m
}

func mayHaveRun(n int) Entry { return Entry{Run: run(n)} }

func ran(n, bytes int) Entry {
	c := completion(n, bytes)
	return Entry{Run: run(n), Ran: true, Completion: &c}
}

func wantPending(t fatal, j *Journal, want ...Entry) {
	t.Helper()
	got, _ := pending(t, j)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("pending (-want +got):\n%s", diff)
	}
}
