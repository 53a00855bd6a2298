package report_test

import (
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/latency"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/report/reporttest"
)

// always is a histogram of one duration.
func always(d time.Duration) (h latency.Histogram) {
	h.Record(d)
	return h
}

func TestHeadroom(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for _, c := range []struct {
		name   string
		change func(r *report.Report, s *report.Stage, x *report.Stream)
		want   report.Verdict
		says   string
	}{
		{"room to spare", func(*report.Report, *report.Stage, *report.Stream) {}, report.HeadroomOK, ""},
		{"three fifths of the cores", func(_ *report.Report, s *report.Stage, _ *report.Stream) { s.Costs.GeneratorCPU = 24 }, report.HeadroomOK, ""},
		{"above three fifths", func(_ *report.Report, s *report.Stage, _ *report.Stream) { s.Costs.GeneratorCPU = 25 }, report.HeadroomSuspect, "2.50 of 4 cores"},
		{"above four fifths", func(_ *report.Report, s *report.Stage, _ *report.Stream) { s.Costs.GeneratorCPU = 33 }, report.HeadroomBound, "3.30 of 4 cores"},
		{"two processes have twice the cores", func(r *report.Report, s *report.Stage, _ *report.Stream) {
			s.Costs.GeneratorCPU, r.Generator.Processes, r.Generator.Cores = 33, 2, 100
		}, report.HeadroomOK, ""},
		{"half of what it can make", func(r *report.Report, _ *report.Stage, _ *report.Stream) { r.Generator.IdleRate = 900 }, report.HeadroomSuspect, "55.6 %"},
		{"all it can make", func(r *report.Report, _ *report.Stage, _ *report.Stream) { r.Generator.IdleRate = 500 }, report.HeadroomBound, "100 %"},
		{"the machine is full", func(_ *report.Report, s *report.Stage, _ *report.Stream) { s.Costs.ServerCPU = 70 }, report.HeadroomSuspect, "share a machine and used 7.04 of its 8"},
		{"of two machines neither is", func(r *report.Report, s *report.Stage, _ *report.Stream) {
			s.Costs.ServerCPU, r.Generator.Loopback = 70, false
		}, report.HeadroomOK, ""},
		{"two ticks late", func(_ *report.Report, _ *report.Stage, x *report.Stream) { x.Late = always(2 * ms) }, report.HeadroomOK, ""},
		{"a tenth of the tail", func(_ *report.Report, _ *report.Stage, x *report.Stream) {
			x.Late, x.Intended = always(3*ms), always(29*ms)
		}, report.HeadroomSuspect, "orders started 3.00 ms late"},
		{"less than that", func(_ *report.Report, _ *report.Stage, x *report.Stream) {
			x.Late, x.Intended = always(3*ms), always(31*ms)
		}, report.HeadroomOK, ""},
		{"ten milliseconds late", func(_ *report.Report, _ *report.Stage, x *report.Stream) {
			x.Late, x.Intended = always(11*ms), always(time.Second)
		}, report.HeadroomSuspect, "11.0 ms late"},
		{"most of the tail", func(_ *report.Report, _ *report.Stage, x *report.Stream) {
			x.Late, x.Intended = always(11*ms), always(20*ms)
		}, report.HeadroomBound, "most of the intended p99"},
		{"gathering is no lateness", func(_ *report.Report, _ *report.Stage, x *report.Stream) {
			x.Name, x.Late, x.Intended = "batches", always(21*ms), always(25*ms)
		}, report.HeadroomOK, ""},
		{"lateness beyond gathering is", func(_ *report.Report, _ *report.Stage, x *report.Stream) {
			x.Name, x.Late, x.Intended = "batches", always(24*ms), always(30*ms)
		}, report.HeadroomSuspect, "batches"},
		{"a stage that was interrupted at once", func(_ *report.Report, s *report.Stage, _ *report.Stream) {
			s.Seconds, s.Costs.GeneratorCPU = 0.001, 1
			for i := range s.Streams {
				s.Streams[i].Tally = report.Tally{}
			}
		}, report.HeadroomOK, ""},
		{"a stage that never was", func(_ *report.Report, s *report.Stage, _ *report.Stream) { s.Seconds, s.Costs.GeneratorCPU = 0, 99 }, report.HeadroomOK, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			r := reporttest.Sample()
			r.Stages = r.Stages[:2]
			s := &r.Stages[1]
			c.change(r, s, &s.Streams[0])
			h := r.StageHeadroom(s)
			if h.Verdict != c.want {
				t.Fatalf("%+v, want %s", h, c.want)
			}
			if (c.says == "") != (len(h.Reasons) == 0) || !strings.Contains(strings.Join(h.Reasons, "\n"), c.says) {
				t.Errorf("reasons %q do not say %q", h.Reasons, c.says)
			}
			if all := r.Headroom(); all.Verdict != c.want || len(h.Reasons) > 0 && !strings.HasPrefix(all.Reasons[0], "steady: ") {
				t.Errorf("the whole run: %+v", all)
			}
		})
	}
}

func TestHeadroomIsTheWorstThatCounts(t *testing.T) {
	t.Parallel()
	r := reporttest.Sample()
	r.Stages[0].Costs.GeneratorCPU = 1000 // to warm up
	if h := r.Headroom(); h.Verdict != report.HeadroomOK {
		t.Fatalf("a warm-up counts: %+v", h)
	}
	r.Stages[1].Costs.GeneratorCPU = 33
	r.Stages[2].Costs.GeneratorCPU = 25
	if h := r.Headroom(); h.Verdict != report.HeadroomBound || len(h.Reasons) != 2 {
		t.Errorf("%+v", h)
	}
}
