package loadcmd

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/input"
	loadreport "github.com/warifu/warifu/loadtest/report"
	loadrun "github.com/warifu/warifu/loadtest/run"
	"github.com/warifu/warifu/loadtest/scenario"
)

// distributedFlags split a load test across several generator processes.
type distributedFlags struct {
	processes int // number of children to start on this machine
	process   int // index of this process
	of        int
	startAt   string
	runID     string
	idleRate  float64 // the generator's top rate, as measured by the parent process; 0 means measure it here
}

func (f *distributedFlags) bind(flags *pflag.FlagSet) {
	flags.IntVar(&f.processes, "processes", 1, fmt.Sprintf("number of generator processes to start on this machine (1-%d)", loadreport.ProcessesMax))
	flags.IntVar(&f.process, "process", 0, "index of this process in a distributed run, from 0; process 0 reads the server's metrics")
	flags.IntVar(&f.of, "of", 1, "total number of processes in a distributed run")
	flags.StringVar(&f.startAt, "start-at", "", "start time of a distributed run, at least 10 s ahead, such as 2027-01-31T12:00:00Z")
	flags.StringVar(&f.runID, "run-id", "", "unique ID shared by all processes of a distributed run (8 characters of 0-9 and a-z)")
	flags.Float64Var(&f.idleRate, "idle-rate", 0, "arrivals per second that one process can generate without a server (0 = measure it)")
	_ = flags.MarkHidden("idle-rate")
}

var runIDForm = regexp.MustCompile(`^[0-9a-z]{8}$`)

func (f *distributedFlags) validate(seed uint64, s *scenario.Scenario) error {
	const most = loadreport.ProcessesMax
	switch {
	case f.processes < 1 || f.processes > most || f.of < 1 || f.of > most:
		return exit.Usagef("--processes %d, --of %d: the number of processes must be 1-%d", f.processes, f.of, most)
	case f.process < 0 || f.process >= f.of:
		return exit.Usagef("--process %d: must be at least 0 and less than --of (%d)", f.process, f.of)
	case f.runID != "" && !runIDForm.MatchString(f.runID):
		return exit.Usagef("--run-id %q: must be 8 characters of 0-9 and a-z", f.runID)
	case f.processes > 1 && (f.of > 1 || f.startAt != "" || f.runID != ""):
		return exit.Usagef("--processes cannot be combined with --of, --start-at or --run-id, which are for processes that you start yourself")
	case f.of > 1 && (f.startAt == "" || f.runID == "" || seed == 0):
		return exit.Usagef("--of %d: every process needs the same --start-at, --run-id and --seed", f.of)
	case s.Lab != nil && (f.processes > 1 || f.of > 1):
		return exit.Usagef("a scenario that starts its own servers (lab) must run in one process")
	}
	return nil
}

func (f *distributedFlags) applyTo(sys *system.System, c *loadrun.Config) error {
	c.Process, c.Processes, c.Generator.IdleRate = f.process, f.of, f.idleRate
	if f.runID != "" {
		c.RunID = f.runID
	}
	switch f.startAt {
	case "":
	case startFromStdin:
		c.StartAt = func(context.Context) (time.Time, error) { return readStartTime(sys) }
	default:
		at, err := parseStart(f.startAt)
		if err != nil {
			return err
		}
		c.StartAt = func(context.Context) (time.Time, error) { return at, nil }
	}
	return nil
}

// startFromStdin is the --start-at value for children, whose setup time is unpredictable. A child
// prints "ready" to stdout and then reads the start time from stdin.
const startFromStdin = "-"

func readStartTime(sys *system.System) (time.Time, error) {
	if _, err := io.WriteString(sys.Stdout, "ready\n"); err != nil {
		return time.Time{}, err
	}
	line, err := bufio.NewReader(io.LimitReader(sys.Stdin, startLineBytesMax)).ReadString('\n') // fails with EOF if the parent exits
	if err != nil {
		return time.Time{}, err
	}
	return parseStart(strings.TrimSpace(line))
}

// startLineBytesMax is enough for any time.
const startLineBytesMax = 1 << 10

func parseStart(text string) (time.Time, error) {
	at, err := input.Time(text)
	if err != nil {
		return at, fmt.Errorf("--start-at %q: must be a timestamp such as 2027-01-31T12:00:00Z", text)
	}
	return at, nil
}

// announce warns that the progress display covers only this process.
func (f *distributedFlags) announce(sys *system.System) {
	if f.of > 1 {
		output.Row(sys.Stderr, fmt.Sprintf("process 0 of %d: progress shows only this process's part of the load", f.of))
	}
}
