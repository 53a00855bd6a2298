package main

import (
	"bufio"
	"context"
	"database/sql"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

// The example is a shop that publishes each order through an outbox, and a stock service that applies
// it through an inbox. With -step, it prints each step and waits for a line of input.

// asProgram is the variable that makes this test binary the program itself.
const asProgram = "WARIFU_OUTBOX_EXAMPLE"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// orders is small because each step of each order adds a subtest.
const orders = 2

// stepsMin is the number of steps in an uninterrupted run: for each order, two in the shop and
// five in delivery, and then a final one.
const stepsMin = 7*orders + 1

// The program is killed with SIGKILL at a step that it printed, and then run to completion.
func TestEachOrderIsAppliedOnceAfterAKillAtAnyStep(t *testing.T) {
	t.Parallel()
	for at := 1; at <= stepsMin; at++ {
		t.Run(fmt.Sprint("step ", at), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			killAtStep(t, dir, at)
			finishAndCheck(t, dir)
		})
	}
	for range randomRuns() {
		t.Run("four kills at random steps", func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			random := rand.New(rand.NewPCG(testseed.New(t), 0))
			for range 4 {
				killAtStep(t, dir, 1+random.IntN(stepsMin))
			}
			finishAndCheck(t, dir)
		})
	}
}

func TestDirectoryNameMayContainURISyntax(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "sale #1? 50%25")
	mustNil(t, os.Mkdir(dir, 0o700))
	finishAndCheck(t, dir)
	for _, name := range []string{"shop.db", "stock.db"} {
		_, err := os.Stat(filepath.Join(dir, name))
		mustNil(t, err)
	}
}

func randomRuns() int {
	if os.Getenv("WARIFU_SOAK") != "" {
		return 100
	}
	return 1
}

// killAtStep runs the program and kills it at the given step, unless it finishes earlier.
func killAtStep(t *testing.T, dir string, at int) {
	t.Helper()
	cmd := program(t, dir, "-step")
	in, err := cmd.StdinPipe()
	mustNil(t, err)
	out, err := cmd.StdoutPipe()
	mustNil(t, err)
	mustNil(t, cmd.Start())
	lines := bufio.NewScanner(out)
	for n := 1; lines.Scan() && lines.Text() != ""; n++ {
		t.Log(lines.Text())
		if n == at {
			t.Log("--- killed")
			mustNil(t, cmd.Process.Kill())
			break
		}
		_, err := io.WriteString(in, "\n")
		mustNil(t, err)
	}
	_ = cmd.Wait() // it was killed
}

// finishAndCheck runs the program to completion, and checks that each order was published
// and taken from the stock exactly once.
func finishAndCheck(t *testing.T, dir string) {
	t.Helper()
	out, err := program(t, dir).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Logf("%s", out)
	var want []string
	left := 100 // the initial stock; order n takes n items
	for n := 1; n <= orders; n++ {
		want = append(want, fmt.Sprintf("order-%d ada", n))
		left -= n
	}
	stock, shop := filepath.Join(dir, "stock.db"), filepath.Join(dir, "shop.db")
	for _, c := range []struct {
		file, query string
		want        []string
	}{
		{shop, "SELECT 'order-' || n || ' ' || customer FROM orders ORDER BY n", want},
		{shop, "SELECT id || ' ' || order_key FROM warifu_outbox WHERE state = 1 ORDER BY seq", want}, // state 1 is "sent"
		{stock, "SELECT event || ' ' || customer FROM taken ORDER BY n", want},
		{stock, "SELECT quantity FROM stock", []string{fmt.Sprint(left)}},
		{stock, "SELECT count(*) FROM warifu_inbox", []string{fmt.Sprint(orders)}},
	} {
		if got := queryStrings(t, c.file, c.query); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", c.query, got, c.want)
		}
	}
}

func program(t *testing.T, dir string, more ...string) *exec.Cmd {
	t.Helper()
	args := append([]string{"-dir", dir, "-orders", fmt.Sprint(orders), "-lease", "200ms"}, more...)
	cmd := exec.CommandContext(t.Context(), os.Args[0], args...)
	cmd.Env = append(os.Environ(), asProgram+"=1")
	return cmd
}

func queryStrings(t *testing.T, file, query string) []string {
	t.Helper()
	db, err := sql.Open("sqlite", fileURI(file))
	mustNil(t, err)
	defer func() { mustNil(t, db.Close()) }()
	found, err := db.QueryContext(t.Context(), query)
	mustNil(t, err)
	defer func() { mustNil(t, found.Close()) }()
	var all []string
	for found.Next() {
		var one string
		mustNil(t, found.Scan(&one))
		all = append(all, one)
	}
	mustNil(t, found.Err())
	return all
}

func mustNil(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// The kill test relies on stepsMin to reach every step.
func TestUninterruptedRunHasTheExpectedNumberOfSteps(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	mustNil(t, run(context.Background(), []string{"-dir", t.TempDir(), "-orders", fmt.Sprint(orders)}, nil, &out))
	steps, _, _ := strings.Cut(out.String(), "\ndeliveries:")
	if n := strings.Count(steps, "\n"); n != stepsMin {
		t.Errorf("%d steps, want %d:\n%s", n, stepsMin, &out)
	}
}
