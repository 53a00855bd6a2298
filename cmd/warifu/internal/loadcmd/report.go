package loadcmd

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"text/tabwriter"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/loadtest/machine"
	loadprocess "github.com/warifu/warifu/loadtest/process"
	loadreport "github.com/warifu/warifu/loadtest/report"
	loadhtml "github.com/warifu/warifu/loadtest/report/html"
)

// ownCPU returns this process's CPU time in seconds.
func ownCPU() (float64, error) { return loadprocess.CPUSeconds(os.Getpid()) }

// errNotPassed means that a guarantee was violated, a threshold was missed or the run
// was interrupted. With --processes, the parent looks for this text in a child's
// stderr, so no other error may contain it.
var errNotPassed = errors.New("the load test did not pass")

// publish writes the report files and prints the summary, even if the test did not pass.
func (f *runFlags) publish(sys *system.System, r *loadreport.Report) error {
	err := errors.Join(
		writeReport(f.out+".json", r.Write),
		writeReport(f.out+".html", func(w io.Writer) error { return loadhtml.Write(w, r) }),
	)
	tw := tabwriter.NewWriter(sys.Stdout, 0, 0, 2, ' ', 0)
	printReport(tw, r)
	if err == nil {
		output.Row(tw, "")
		output.Row(tw, "report: "+output.Plain(f.out)+".html, "+output.Plain(f.out)+".json")
	}
	err = errors.Join(err, tw.Flush())
	if err == nil && !r.Passed() {
		err = errNotPassed
	}
	return err
}

// checkReportWritable checks the --out path before the load test starts, so that a bad path cannot
// lose hours of results.
func checkReportWritable(name string) error {
	if base := filepath.Base(name); name == "" || base == "." || base == ".." || os.IsPathSeparator(name[len(name)-1]) {
		return exit.Usagef("--out %q: must be a file path without .html or .json, such as results/run1", name)
	}
	for _, file := range []string{name + ".json", name + ".html"} {
		if info, err := os.Stat(file); err == nil && info.IsDir() {
			return exit.Usagef("--out %q: %s is a directory", name, output.Plain(file))
		}
	}
	probe, err := newReportFile(name)
	if err == nil {
		err = errors.Join(probe.Close(), os.Remove(probe.Name()))
	}
	if err != nil {
		return exit.Usagef("--out %q: %w", name, err)
	}
	return nil
}

func newReportFile(name string) (*os.File, error) {
	return os.CreateTemp(filepath.Dir(name), ".new-*")
}

// writeReport replaces the file atomically, so a failed write keeps the previous report.
func writeReport(name string, write func(io.Writer) error) error {
	out, err := newReportFile(name)
	if err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	if err = errors.Join(write(out), out.Close()); err == nil {
		err = os.Rename(out.Name(), name)
	}
	if err != nil {
		return fmt.Errorf("write the report %s: %w", output.Plain(name), errors.Join(err, os.Remove(out.Name())))
	}
	return nil
}

const faultTimePrecision = 10 * time.Millisecond

// reasonsShown limits the summary's warnings about an overloaded load generator.
const reasonsShown = 5

func printReport(w io.Writer, r *loadreport.Report) {
	output.Row(w, "STAGE", "OFFERED/S", "ACHIEVED/S", "INTENDED P50", "P99", "P99.9", "SERVICE P99", "FAILED", "UNSTARTED", "CPU/CLAIM SERVER", "GENERATOR", "KEPT UP", "HEADROOM")
	for i := range r.Stages {
		printStage(w, r, &r.Stages[i])
	}
	output.Row(w, "")
	decided, failed := totals(r)
	output.Row(w, "decisions: "+output.Plain(loadreport.Counts(decided)))
	if len(failed) > 0 {
		output.Row(w, "errors: "+output.Plain(loadreport.Counts(failed)))
	}
	if text := r.Bend(); text != "" {
		output.Row(w, output.Plain(text))
	}
	for i := range r.Faults {
		fault := &r.Faults[i]
		recovered := "did not recover"
		if fault.Recovered != nil {
			recovered = "recovered " + fault.Recovered.Round(faultTimePrecision).String() + " after the fault ended"
		}
		output.Row(w, fmt.Sprintf("fault %s at %v: %s", output.Plain(string(fault.Kind)), fault.Began.Round(faultTimePrecision), recovered))
	}
	reasons := r.Headroom().Reasons
	for _, why := range reasons[:min(len(reasons), reasonsShown)] {
		output.Row(w, "headroom: "+output.Plain(why))
	}
	if more := len(reasons) - reasonsShown; more > 0 {
		output.Row(w, fmt.Sprintf("headroom: %d more in the HTML report", more))
	}
	printVerdict(w, r)
}

func printStage(w io.Writer, r *loadreport.Report, s *loadreport.Stage) {
	all := s.All()
	cpuPerClaim := func(cpu float64) string {
		if micros, ok := s.Price(cpu); ok {
			return loadreport.Number(micros) + " µs"
		}
		return "-"
	}
	name := s.Title()
	if s.WarmUp {
		name += " (warm-up)"
	}
	in := &all.Intended
	output.Row(w, output.Plain(name), loadreport.Number(s.Offered()), loadreport.Number(s.Achieved()), loadreport.Took(in.Quantile(0.5)), loadreport.Took(in.Quantile(0.99)),
		loadreport.Took(in.Quantile(0.999)), loadreport.Took(all.Service.Quantile(0.99)), loadreport.Number(float64(all.Failed)), loadreport.Number(float64(all.Unstarted)),
		cpuPerClaim(s.Costs.ServerCPU), cpuPerClaim(s.Costs.GeneratorCPU), output.YesNo(s.KeptUp), string(r.StageHeadroom(s).Verdict))
}

// totals sums the decisions and errors of all stages except warm-ups.
func totals(r *loadreport.Report) (decisions, errs map[string]int64) {
	decisions, errs = map[string]int64{}, map[string]int64{}
	for i := range r.Stages {
		if r.Stages[i].WarmUp {
			continue
		}
		all := r.Stages[i].Counts()
		for decision, n := range all.Decisions {
			decisions[decision] += n
		}
		for code, n := range all.Errors {
			errs[code] += n
		}
	}
	return decisions, errs
}

// violationsShown limits the guarantee violations in the summary.
const violationsShown = 10

func printVerdict(w io.Writer, r *loadreport.Report) {
	if len(r.Thresholds) > 0 {
		output.Row(w, "")
		output.Row(w, "THRESHOLD", "MEASURED", "")
	}
	for i := range r.Thresholds {
		t := &r.Thresholds[i]
		held := "MISSED"
		if t.Held {
			held = "pass"
		}
		output.Row(w, output.Plain(t.Text), output.Plain(t.Found()), held)
	}
	if len(r.ViolationsFirst) > 0 {
		output.Row(w, "")
		output.Row(w, "VIOLATED GUARANTEE", "EVENT", "DETAILS")
	}
	for _, v := range r.ViolationsFirst[:min(len(r.ViolationsFirst), violationsShown)] {
		output.Row(w, output.Plain(v.Rule), output.Plain(v.EventID), output.Plain(v.What))
	}
	if more := r.Violations - violationsShown; more > 0 {
		output.Row(w, fmt.Sprintf("and %d more", more))
	}
	output.Row(w, "")
	output.Row(w, r.Verdict())
}

func (f *runFlags) generator(v system.Build) loadreport.Generator {
	g := loadreport.Generator{
		Version: v.Version, Commit: v.Commit, Go: v.Go, OS: v.Platform,
		CPU: machine.CPU(), Cores: runtime.NumCPU(), Memory: machine.Memory(), Kernel: machine.Kernel(),
		GOMAXPROCS: runtime.GOMAXPROCS(0), Processes: 1,
	}
	if u, err := url.Parse(f.client.Server()); err == nil {
		ip := net.ParseIP(u.Hostname())
		g.Loopback = u.Hostname() == "localhost" || ip.IsLoopback()
	}
	return g
}

// ReadWholeReport reads a load test's report. If several processes generated the load, it accepts
// only their merged report.
func ReadWholeReport(file string) (*loadreport.Report, error) {
	r, err := readReport(file)
	if err == nil && r.Processes > 1 {
		return nil, exit.Usagef("%s covers only one of %d processes; combine the reports with `warifu loadtest merge` first", file, r.Processes)
	}
	return r, err
}

func readReport(file string) (*loadreport.Report, error) {
	in, err := os.Open(file)
	if err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	defer in.Close() //nolint:errcheck // read-only file
	r, err := loadreport.Read(in)
	if err != nil {
		return nil, exit.With(exit.Usage, fmt.Errorf("%s: %w", file, err))
	}
	return r, nil
}
