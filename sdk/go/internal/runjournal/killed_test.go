package runjournal

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// runChild is the child process, which TestMain starts. It begins runs, completes every third,
// and prints each write that the journal acknowledged, until it is killed.
func runChild(path string) {
	j, err := Open(Config{Path: path, Clock: clock})
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	for n := 0; ; n++ {
		o, err := j.Begin(background, sampleRun(n))
		if err != nil {
			os.Exit(1)
		}
		fmt.Println("begun", n)
		if n%3 > 0 {
			continue
		}
		if err := o.Ran(completion(n, 10)); err != nil {
			os.Exit(1)
		}
		fmt.Println("ran", n)
	}
}

func TestAcknowledgedWritesSurviveSIGKILL(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "runs")
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), childPathEnv+"="+path)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	var begun, done int // the last runs that the child reported as begun and as completed
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		what, n, _ := strings.Cut(lines.Text(), " ")
		if _, err := fmt.Sscan(n, &begun); err != nil {
			t.Fatalf("the child printed %q, want a run number", lines.Text())
		}
		if what == "ran" {
			done = begun
		}
		if begun == 50 {
			_ = cmd.Process.Kill() // lines printed before it dies count too
		}
	}
	_ = cmd.Wait() // it was killed
	if begun < 50 {
		t.Fatalf("the child exited after %d runs, want at least 50", begun)
	}
	j, err := Open(Config{Path: path, Clock: clock})
	must(t, err)
	t.Cleanup(func() { _ = j.Close() })
	got, _ := allPending(t, j)
	if len(got) <= begun {
		t.Fatalf("%d runs are pending, want at least the %d that were begun", len(got), begun+1)
	}
	for n := range begun + 1 {
		// A run after done may or may not have its completion, because the child did not report one.
		if got[n].EventID != sampleRun(n).EventID || (n%3 == 0 && n <= done) != got[n].Ran && n <= done {
			t.Errorf("run %d = %+v, want its event ID, and Ran only for every third run", n, got[n])
		}
	}
}
