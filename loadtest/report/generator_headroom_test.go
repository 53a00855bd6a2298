package report_test

import (
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/latency"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/report/reporttest"
)

// histogramOf returns a histogram with one sample.
func histogramOf(d time.Duration) (h latency.Histogram) {
	h.Record(d)
	return h
}

// Headroom shows whether the load generator may have limited a result. In the sample, a
// stage lasts 10 s, the generator has 4 of the machine's 8 cores, and GeneratorCPU is in
// seconds. IdleRate is the most arrivals per second that one core can generate, and Late
// is how long after their due time arrivals started. The stage offers 2,000 arrivals a second,
// which is 500 per core. Intended is the latency from the due time. HeadroomSuspect means that
// the generator may have affected the result, and HeadroomBound that it limited the result.
func TestHeadroomFlagsABusyOrLateGenerator(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for _, c := range []struct {
		name   string
		change func(r *report.Report, s *report.Stage, x *report.Stream)
		want   report.Verdict
		reason string
	}{
		{"spare capacity", func(*report.Report, *report.Stage, *report.Stream) {}, report.HeadroomOK, ""},
		{"three fifths of the cores", func(_ *report.Report, s *report.Stage, _ *report.Stream) { s.Costs.GeneratorCPU = 24 }, report.HeadroomOK, ""},
		{"above three fifths", func(_ *report.Report, s *report.Stage, _ *report.Stream) { s.Costs.GeneratorCPU = 25 }, report.HeadroomSuspect, "2.50 of 4 cores"},
		{"above four fifths", func(_ *report.Report, s *report.Stage, _ *report.Stream) { s.Costs.GeneratorCPU = 33 }, report.HeadroomBound, "3.30 of 4 cores"},
		{"two processes have twice the cores", func(r *report.Report, s *report.Stage, _ *report.Stream) {
			s.Costs.GeneratorCPU, r.Generator.Processes, r.Generator.Cores = 33, 2, 100
		}, report.HeadroomOK, ""},
		{"over half of its maximum rate", func(r *report.Report, _ *report.Stage, _ *report.Stream) { r.Generator.IdleRate = 900 }, report.HeadroomSuspect, "55.6 %"},
		{"at its maximum rate", func(r *report.Report, _ *report.Stage, _ *report.Stream) { r.Generator.IdleRate = 500 }, report.HeadroomBound, "100 %"},
		{"shared machine is saturated", func(_ *report.Report, s *report.Stage, _ *report.Stream) { s.Costs.ServerCPU = 70 }, report.HeadroomSuspect, "share a machine and used 7.04 of its 8"},
		{"same load on separate machines", func(r *report.Report, s *report.Stage, _ *report.Stream) {
			s.Costs.ServerCPU, r.Generator.Loopback = 70, false
		}, report.HeadroomOK, ""},
		{"2 ms late", func(_ *report.Report, _ *report.Stage, x *report.Stream) { x.Late = histogramOf(2 * ms) }, report.HeadroomOK, ""},
		{"lateness above a tenth of the p99", func(_ *report.Report, _ *report.Stage, x *report.Stream) {
			x.Late, x.Intended = histogramOf(3*ms), histogramOf(29*ms)
		}, report.HeadroomSuspect, "orders started 3.00 ms late"},
		{"lateness below a tenth of the p99", func(_ *report.Report, _ *report.Stage, x *report.Stream) {
			x.Late, x.Intended = histogramOf(3*ms), histogramOf(31*ms)
		}, report.HeadroomOK, ""},
		{"over 10 ms late", func(_ *report.Report, _ *report.Stage, x *report.Stream) {
			x.Late, x.Intended = histogramOf(11*ms), histogramOf(time.Second)
		}, report.HeadroomSuspect, "11.0 ms late"},
		{"lateness is most of the p99", func(_ *report.Report, _ *report.Stage, x *report.Stream) {
			x.Late, x.Intended = histogramOf(11*ms), histogramOf(20*ms)
		}, report.HeadroomBound, "most of the intended p99"},
		{"the batch linger of 20 ms is not lateness", func(_ *report.Report, _ *report.Stage, x *report.Stream) {
			x.Name, x.Late, x.Intended = "batches", histogramOf(21*ms), histogramOf(25*ms)
		}, report.HeadroomOK, ""},
		{"lateness beyond the batch linger", func(_ *report.Report, _ *report.Stage, x *report.Stream) {
			x.Name, x.Late, x.Intended = "batches", histogramOf(24*ms), histogramOf(30*ms)
		}, report.HeadroomSuspect, "batches"},
		{"a stage that was interrupted at once", func(_ *report.Report, s *report.Stage, _ *report.Stream) {
			s.Seconds, s.Costs.GeneratorCPU = 0.001, 1
			for i := range s.Streams {
				s.Streams[i].Tally = report.Tally{}
			}
		}, report.HeadroomOK, ""},
		{"a stage of zero length", func(_ *report.Report, s *report.Stage, _ *report.Stream) { s.Seconds, s.Costs.GeneratorCPU = 0, 99 }, report.HeadroomOK, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			r := reporttest.Sample()
			r.Stages = r.Stages[:2]
			s := &r.Stages[1]
			c.change(r, s, &s.Streams[0])
			h := r.StageHeadroom(s)
			if h.Verdict != c.want {
				t.Fatalf("headroom = %+v, want %s", h, c.want)
			}
			if (c.reason == "") != (len(h.Reasons) == 0) || !strings.Contains(strings.Join(h.Reasons, "\n"), c.reason) {
				t.Errorf("reasons = %q, want %q", h.Reasons, c.reason)
			}
			if all := r.Headroom(); all.Verdict != c.want || len(h.Reasons) > 0 && !strings.HasPrefix(all.Reasons[0], "steady: ") {
				t.Errorf("headroom of the run = %+v, want the stage's verdict, with its name before the reasons", all)
			}
		})
	}
}

func TestRunHeadroomIsThatOfItsWorstMeasuredStage(t *testing.T) {
	t.Parallel()
	r := reporttest.Sample()
	r.Stages[0].Costs.GeneratorCPU = 1000 // the warm-up stage
	if h := r.Headroom(); h.Verdict != report.HeadroomOK {
		t.Fatalf("headroom = %+v, want ok because the warm-up does not count", h)
	}
	r.Stages[1].Costs.GeneratorCPU = 33
	r.Stages[2].Costs.GeneratorCPU = 25
	if h := r.Headroom(); h.Verdict != report.HeadroomBound || len(h.Reasons) != 2 {
		t.Errorf("headroom = %+v, want generator-bound with 2 reasons", h)
	}
}
