package runjournal

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/warifu/warifu/sdk/go/shared/filelog/disk"
	"github.com/warifu/warifu/sdk/go/shared/filelog/disktest"
)

// childPathEnv holds a journal path when this binary runs as the child process of the SIGKILL test.
const childPathEnv = "WARIFU_RUNS_CHILD"

func TestMain(m *testing.M) {
	if path := os.Getenv(childPathEnv); path != "" {
		runChild(path)
	}
	goleak.VerifyTestMain(m)
}

var start = time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC)

func clock() time.Time { return start }

// fatalT is the part of testing.T that rapid.T also has.
type fatalT interface {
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

func openOn(t fatalT, fsys disk.FS) *Journal {
	t.Helper()
	j, err := tryOpen(fsys)
	if err != nil {
		t.Fatal(err)
	}
	return j
}

func inMemoryAndOnDisk(t *testing.T, test func(t *testing.T, fsys disk.FS)) {
	t.Helper()
	for name, fsys := range map[string]disk.FS{"memory": nil, "files": disktest.New()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, fsys)
		})
	}
}

func sampleRun(n int) Run {
	return Run{
		Consumer: "inventory", EventID: fmt.Sprintf("order-%d", n), AttemptID: fmt.Sprintf("attempt-%d", n),
		Digests: []Digest{{"sha256/order.v1", []byte{1, 2, byte(n)}}, {"raw-sha256", []byte{3}}}, At: start.Add(time.Duration(n) * time.Second),
	}
}

// completion returns the completion of run n, with a body of the given size.
func completion(n, bytes int) Completion {
	return Completion{
		Outcome: int32(1 + n%2), Body: []byte(strings.Repeat(string(rune('a'+n%26)), bytes)), ContentType: "text/plain",
		Metadata: map[string]string{"n": fmt.Sprint(n), "a": "b"},
	}
}

// begin starts run n, the journal's record of one execution of a handler.
func begin(t fatalT, j *Journal, n int) *Handle {
	t.Helper()
	o, err := j.Begin(background, sampleRun(n))
	if err != nil {
		t.Fatalf("begin %d: %v", n, err)
	}
	return o
}

func must(t fatalT, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// allPending returns the runs that have ended but are not reconciled, and the mark that removes them.
func allPending(t fatalT, j *Journal) ([]Entry, Mark) {
	t.Helper()
	entries, m, err := j.Pending(Mark{}, 1<<20)
	must(t, err)
	return entries, m
}

func unknownOutcomeEntry(n int) Entry { return Entry{Run: sampleRun(n)} }

func completedEntry(n, bytes int) Entry {
	c := completion(n, bytes)
	return Entry{Run: sampleRun(n), Ran: true, Completion: &c}
}

func wantPending(t fatalT, j *Journal, want ...Entry) {
	t.Helper()
	got, _ := allPending(t, j)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("pending (-want +got):\n%s", diff)
	}
}
