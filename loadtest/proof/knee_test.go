package proof_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/drive"
	"github.com/warifu/warifu/loadtest/internal/audit"
	"github.com/warifu/warifu/loadtest/measured"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/run"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/loadtest/scrape"
	"github.com/warifu/warifu/retention/capacity"
)

// The knee is a server's maximum throughput. The test calibrates one server at a quarter and a half
// of it, and predicts the throughput of a second, overloaded server. It then fills that one to check
// the disk model.
func TestModelPredictsKneeAndDiskUse(t *testing.T) {
	if !longForm {
		t.Skip("manual: needs an idle machine; run `make proof`")
	}
	program := buildOrSkip(t)
	calibrated, overloaded := newTimeSlicedServer(t, program), newTimeSlicedServer(t, program)
	pinSelf(t)
	defer saveReport(t, "light", calibrated.report)
	defer saveReport(t, "full", overloaded.report)
	// Both stores grow in step, so that both pay for the same flushes and compactions.
	knee := 100_000.0 // a first guess
	for total := 0.0; overloaded.lastUsage().Records < 1_100_000; {
		total += overloaded.overload(t, knee)
		knee = total / float64(len(overloaded.report.Stages))
		for calibrated.lastUsage().Records < overloaded.lastUsage().Records {
			calibrated.bursts(t, knee/[]float64{4, 2, 2}[len(calibrated.report.Stages)%3])
		}
	}
	m, err := measured.Of(calibrated.report)
	must(t, err)
	predicted, err := capacity.Knee(m, 1)
	must(t, err)
	t.Log(predicted.Arithmetic())
	checkPrediction(t, "knee, claims/s", predicted.Rate, knee, throughputTolerance)
	checkDisk(t, overloaded, knee)
}

// checkDisk fits the store's growth up to its next compaction, and predicts its size after the
// following one, about a million records later.
func checkDisk(t *testing.T, s *timeSlicedServer, knee float64) {
	t.Helper()
	s.fillUntilCompacted(t, knee)
	m, err := measured.Of(s.report)
	must(t, err)
	if m.Growth == nil {
		t.Fatal("no growth was measured")
	}
	got := s.fillUntilCompacted(t, knee)
	predicted := m.Growth.Line.At(got.Records)
	checkPrediction(t, fmt.Sprintf("disk at %.0f records from %.0f, MB", got.Records, m.RecordsMost), predicted/1e6, tableBytes(got)/1e6, diskTolerance)
}

// tableBytes leaves out the log, which does not grow with the records.
func tableBytes(u report.Usage) float64 { return u.Disk - u.Log }

// fillUntilCompacted returns the last sample between the next compaction and the flush after it.
func (s *timeSlicedServer) fillUntilCompacted(t *testing.T, knee float64) report.Usage {
	t.Helper()
	for compacted := false; s.lastUsage().Records < 10_000_000; {
		before := s.lastUsage()
		s.overload(t, knee)
		growth := tableBytes(s.lastUsage()) / tableBytes(before)
		if compacted && growth > 1.001 {
			return before
		}
		// A compaction shrinks the tables by over a tenth, and a flush makes them grow again.
		compacted = compacted || growth < 0.9
	}
	t.Fatal("the store was never compacted")
	return report.Usage{}
}

// pinSelf confines this process, which generates the load, to one core until the test ends.
func pinSelf(t *testing.T) {
	t.Helper()
	pid := strconv.Itoa(os.Getpid())
	before, err := exec.Command("taskset", "-p", pid).Output()
	must(t, err)
	words, threads := strings.Fields(string(before)), runtime.GOMAXPROCS(1)
	must(t, exec.Command("taskset", "-a", "-c", "-p", generatorCore, pid).Run())
	t.Cleanup(func() {
		runtime.GOMAXPROCS(threads)
		must(t, exec.Command("taskset", "-a", "-p", words[len(words)-1], pid).Run())
	})
}

// timeSlicedServer shares its core with another server. It is paused between its turns, so its
// flushes and compactions compete with its own load, as in one long run.
type timeSlicedServer struct {
	*server
	target *drive.Target
	report *report.Report // of all turns
}

func newTimeSlicedServer(t *testing.T, program string) *timeSlicedServer {
	t.Helper()
	s := &timeSlicedServer{server: serve(t, program), report: &report.Report{}}
	key, err := os.ReadFile(s.keyFile)
	must(t, err)
	s.target, err = drive.NewTarget(drive.TargetConfig{URL: s.url, Key: strings.TrimSpace(string(key))})
	must(t, err)
	t.Cleanup(func() { must(t, s.target.Close()) })
	must(t, audit.Wait(t.Context(), s.url, 1))
	must(t, s.Pause())
	return s
}

func (s *timeSlicedServer) scrape(ctx context.Context) (*scrape.Sample, error) {
	return scrape.Get(ctx, http.DefaultClient, s.url+"/metrics")
}

func (s *timeSlicedServer) lastUsage() report.Usage {
	if len(s.report.Usage) == 0 {
		return report.Usage{}
	}
	return s.report.Usage[len(s.report.Usage)-1]
}

const turnLength = 800 * time.Millisecond

// overload returns the server's throughput during a turn in which it never runs out of work.
func (s *timeSlicedServer) overload(t *testing.T, knee float64) float64 {
	t.Helper()
	return s.runTurn(t, 2*knee, 4*time.Millisecond)
}

// bursts sends an average rate in bursts of full batches. With an even load, the server would also
// pay for waking up before each batch, which it does not at the knee.
func (s *timeSlicedServer) bursts(t *testing.T, rate float64) {
	t.Helper()
	s.runTurn(t, rate*4/3, turnLength/4) // the turn ends before the fourth burst is sent
}

// runTurn runs one turn and returns the achieved rate.
func (s *timeSlicedServer) runTurn(t *testing.T, rate float64, linger time.Duration) float64 {
	t.Helper()
	// Every turn counts as sustained. Leaving out the slow ones would leave out the compactions.
	turn, err := scenario.Read(strings.NewReader(fmt.Sprintf(`
name: turn
streams: [{name: batches, call: batch, batch_max: 200, senders: 4, linger: %s}]
stages: [{name: turn, for: %s, rate: %.0f}]
knee: {achieved: 0.01, p99: 1h}
`, linger, turnLength, rate)))
	must(t, err)
	all := s.report
	config := run.Config{
		Scenario: turn, Targets: map[string]*drive.Target{"": s.target}, URL: s.url, Scrape: s.scrape, Clock: time.Now, Processes: 1,
		RunID: fmt.Sprintf("%08d", len(all.Stages)), Seed: uint64(len(all.Stages)), Generator: report.Generator{IdleRate: 1},
	}
	if len(all.Stages) == 0 {
		config.Rest = turnLength
	}
	r, err := run.New(config)
	must(t, err)
	must(t, s.Resume())
	got, err := r.Do(t.Context())
	must(t, err)
	u, err := s.scrape(t.Context())
	must(t, errors.Join(err, s.Pause()))
	stage := got.Stages[0]
	if n := stage.Counts(); got.Violations > 0 || n.Failed > 0 || n.Answered == 0 {
		t.Fatalf("counts %+v, violations %+v; want answered claims, with no failures or violations", n, got.ViolationsFirst)
	}
	if len(all.Stages) == 0 {
		all.Scenario, all.Server = got.Scenario, got.Server
	}
	all.Stages = append(all.Stages, stage)
	all.Usage = append(all.Usage, report.Usage{At: time.Duration(len(all.Stages)) * turnLength, Records: u.Records, Disk: u.Disk, Log: u.Log})
	return stage.Achieved()
}
