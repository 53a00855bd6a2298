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

// child makes runs and says what was acknowledged, until it is killed.
func child(path string) {
	j, err := Open(Config{Path: path, Clock: clock})
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	for n := 0; ; n++ {
		o, err := j.Begin(background, run(n))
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

// TestKilled: what a process said before SIGKILL is there for the next one.
func TestKilled(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "runs")
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), childPath+"="+path)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	var begun, done int
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		what, n, _ := strings.Cut(lines.Text(), " ")
		if _, err := fmt.Sscan(n, &begun); err != nil {
			t.Fatal(lines.Text())
		}
		if what == "ran" {
			done = begun
		}
		if begun == 50 {
			_ = cmd.Process.Kill() // what it says until then counts too
		}
	}
	_ = cmd.Wait() // it was killed
	if begun < 50 {
		t.Fatalf("it ended after %d runs", begun)
	}
	j, err := Open(Config{Path: path, Clock: clock})
	must(t, err)
	t.Cleanup(func() { _ = j.Close() })
	got, _ := pending(t, j)
	if len(got) <= begun {
		t.Fatalf("%d runs, and %d were begun", len(got), begun+1)
	}
	for n := range begun + 1 {
		if got[n].EventID != run(n).EventID || (n%3 == 0 && n <= done) != got[n].Ran && n <= done {
			t.Errorf("run %d: %+v", n, got[n])
		}
	}
}
