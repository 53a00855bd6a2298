package report_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/report/reporttest"
)

func written(t *testing.T, r *report.Report) string {
	t.Helper()
	var b bytes.Buffer
	if err := r.Write(&b); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func TestReportSavedByAnEditor(t *testing.T) {
	t.Parallel()
	first := reporttest.Sample()
	edited := reporttest.Sample()
	edited.Scenario.Description += " Reworded."
	again, err := report.Read(strings.NewReader("\ufeff" + written(t, edited)))
	if err != nil {
		t.Fatal(err)
	}
	if c := report.Compare(first, again, report.ToleranceDefault); len(c.Differences) > 0 {
		t.Errorf("differences: %q", c.Differences)
	}
}

func TestRoundTrip(t *testing.T) {
	t.Parallel()
	first := reporttest.Sample()
	text := written(t, first)
	again, err := report.Read(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	if written(t, again) != text {
		t.Error("what was read is written otherwise")
	}
	a, b := first.Stages[1].All(), again.Stages[1].All()
	for _, q := range []float64{0.1, 0.5, 0.95, 0.99, 1} {
		if x, y := a.Intended.Quantile(q), b.Intended.Quantile(q); x != y || x == 0 {
			t.Errorf("quantile %v was %v and is %v", q, x, y)
		}
	}
	if b.Service.Count() != a.Service.Count() || b.Decisions["GRANTED"] != 16_000 || again.Stages[1].Achieved() != 2000 {
		t.Errorf("counts are others: %d answers, %v", b.Service.Count(), b.Decisions)
	}
	if f := again.Faults[0]; f.Recovered == nil || *f.Recovered != 2*time.Second || f.Kind != "kill_replica" {
		t.Errorf("the fault is %+v", f)
	}
}

var sample = sync.OnceValue(func() []byte {
	var b bytes.Buffer
	if err := reporttest.Sample().Write(&b); err != nil {
		panic(err)
	}
	return b.Bytes()
})

// changed is the sample with one thing put in the place of another.
func changed(t *testing.T, change func(r map[string]any)) string {
	t.Helper()
	var r map[string]any
	if err := json.Unmarshal(sample(), &r); err != nil {
		t.Fatal(err)
	}
	change(r)
	text, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// within goes down by names and numbers.
func within(r map[string]any, path ...any) map[string]any {
	var at any = r
	for _, step := range path {
		switch step := step.(type) {
		case string:
			at = at.(map[string]any)[step]
		case int:
			at = at.([]any)[step]
		}
	}
	return at.(map[string]any)
}

func TestReadRefuses(t *testing.T) {
	t.Parallel()
	good := string(sample())
	put := func(v any, path ...any) string {
		return changed(t, func(r map[string]any) {
			last := len(path) - 1
			within(r, path[:last]...)[path[last].(string)] = v
		})
	}
	for name, c := range map[string]struct {
		text string
		want error
		says string
	}{
		"nothing":                   {text: "", want: report.ErrNoReport},
		"another file":              {text: `{"a": 1}`, want: report.ErrNoReport, says: "version field is missing"},
		"a list":                    {text: `[1]`, want: report.ErrNoReport},
		"a half":                    {text: good[:len(good)/2], want: report.ErrNoReport},
		"two":                       {text: good + good, want: report.ErrNoReport},
		"a later version":           {text: put(2, "version"), want: report.ErrVersion, says: "version 2, not 1"},
		"no scenario":               {text: put(map[string]any{}, "scenario"), want: report.ErrNoReport, says: "scenario"},
		"a stream without defaults": {text: put(nil, "scenario", "streams", 0, "result_bytes"), want: report.ErrNoReport, says: "no result_bytes or digest_bytes"},
		"a negative count":          {text: put(-1, "stages", 1, "streams", 0, "arrivals"), want: report.ErrNoReport, says: "count -1"},
		"a count too large":         {text: put(9e18, "stages", 1, "streams", 0, "answered"), want: report.ErrNoReport, says: "count 9000000000000000000"},
		"a negative length":         {text: put(-5, "stages", 1, "seconds"), want: report.ErrNoReport, says: "duration -5 s"},
		"a cost too large":          {text: put(1e300, "stages", 1, "costs", "server_cpu_s"), want: report.ErrNoReport, says: "1e+300"},
		"a deferred cost too large": {text: put(1e300, "stages", 1, "costs", "server_cpu_after_s"), want: report.ErrNoReport, says: "1e+300"},
		"a negative log size":       {text: put(-1, "usage", 1, "log_bytes"), want: report.ErrNoReport, says: "usage: -1"},
		"time that stands still":    {text: put(1e9, "intervals", 1, "at"), want: report.ErrNoReport, says: "interval 2"},
		"usage that goes back":      {text: put(0.5e9, "usage", 1, "at"), want: report.ErrNoReport, says: "usage 2"},
		"a latency below nothing":   {text: put(-1, "intervals", 1, "intended_p99"), want: report.ErrNoReport, says: "latency -1ns"},
		"a fault that ends first":   {text: put(1, "faults", 0, "ended"), want: report.ErrNoReport, says: "before it starts"},
		"a threshold out of bounds": {text: put(1e200, "thresholds", 0, "value_found"), want: report.ErrNoReport, says: "threshold 1"},
		"a histogram of nonsense":   {text: put("HISTFAAAAA", "stages", 1, "streams", 0, "intended"), want: report.ErrNoReport, says: "histogram"},
		"a negative decision":       {text: put(-3, "stages", 1, "streams", 0, "decisions", "GRANTED"), want: report.ErrNoReport, says: "count -3"},
		"too many cores":            {text: put(1e9, "generator", "gomaxprocs"), want: report.ErrNoReport, says: "cores"},
		"a knee below nothing":      {text: put(-1, "knee", "rate"), want: report.ErrNoReport, says: "knee"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, err := report.Read(strings.NewReader(c.text))
			if !errors.Is(err, c.want) || r != nil {
				t.Fatalf("Read = %v, %v; want %v", r != nil, err, c.want)
			}
			if !strings.Contains(err.Error(), c.says) {
				t.Errorf("%q does not say %q", err, c.says)
			}
		})
	}
}

func TestReadKnowsNoNewNames(t *testing.T) {
	t.Parallel()
	if _, err := report.Read(strings.NewReader(changed(t, func(r map[string]any) { r["later"] = 1 }))); err != nil {
		t.Error(err)
	}
}
