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

func encodeReport(t *testing.T, r *report.Report) string {
	t.Helper()
	var b bytes.Buffer
	if err := r.Write(&b); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// Some editors add a byte order mark when they save a file.
func TestByteOrderMarkAndEditedDescriptionAreNoDifference(t *testing.T) {
	t.Parallel()
	first := reporttest.Sample()
	edited := reporttest.Sample()
	edited.Scenario.Description += " Reworded."
	decoded, err := report.Read(strings.NewReader("\ufeff" + encodeReport(t, edited)))
	if err != nil {
		t.Fatal(err)
	}
	if c := report.Compare(first, decoded, report.ToleranceDefault); len(c.Differences) > 0 {
		t.Errorf("differences = %q, want none", c.Differences)
	}
}

func TestReportSurvivesAJSONRoundTrip(t *testing.T) {
	t.Parallel()
	first := reporttest.Sample()
	text := encodeReport(t, first)
	decoded, err := report.Read(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	if encodeReport(t, decoded) != text {
		t.Error("the decoded report encodes differently")
	}
	a, b := first.Stages[1].All(), decoded.Stages[1].All()
	for _, q := range []float64{0.1, 0.5, 0.95, 0.99, 1} {
		if x, y := a.Intended.Quantile(q), b.Intended.Quantile(q); x != y || x == 0 {
			t.Errorf("quantile %v: wrote %v, read %v; want them equal and nonzero", q, x, y)
		}
	}
	if b.Service.Count() != a.Service.Count() || b.Decisions["GRANTED"] != 16_000 || decoded.Stages[1].Achieved() != 2000 {
		t.Errorf("decoded %d service samples and decisions %v, want the sample's counts", b.Service.Count(), b.Decisions)
	}
	if f := decoded.Faults[0]; f.Recovered == nil || *f.Recovered != 2*time.Second || f.Kind != "kill_replica" {
		t.Errorf("decoded fault = %+v, want kill_replica with a recovery of 2s", f)
	}
}

var sampleJSON = sync.OnceValue(func() []byte {
	var b bytes.Buffer
	if err := reporttest.Sample().Write(&b); err != nil {
		panic(err)
	}
	return b.Bytes()
})

// editedSample returns the sample report's JSON after a change.
func editedSample(t *testing.T, change func(r map[string]any)) string {
	t.Helper()
	var r map[string]any
	if err := json.Unmarshal(sampleJSON(), &r); err != nil {
		t.Fatal(err)
	}
	change(r)
	text, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// objectAt returns the JSON object at a path of keys and indexes.
func objectAt(r map[string]any, path ...any) map[string]any {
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

func TestReadRejectsMalformedOrImplausibleReports(t *testing.T) {
	t.Parallel()
	good := string(sampleJSON())
	put := func(v any, path ...any) string {
		return editedSample(t, func(r map[string]any) {
			last := len(path) - 1
			objectAt(r, path[:last]...)[path[last].(string)] = v
		})
	}
	for name, c := range map[string]struct {
		text     string
		want     error
		wantText string
	}{
		"empty":                              {text: "", want: report.ErrNoReport},
		"another file":                       {text: `{"a": 1}`, want: report.ErrNoReport, wantText: "version field is missing"},
		"a list":                             {text: `[1]`, want: report.ErrNoReport},
		"truncated":                          {text: good[:len(good)/2], want: report.ErrNoReport},
		"two reports":                        {text: good + good, want: report.ErrNoReport},
		"a later version":                    {text: put(2, "version"), want: report.ErrVersion, wantText: "version 2, not 1"},
		"no scenario":                        {text: put(map[string]any{}, "scenario"), want: report.ErrNoReport, wantText: "scenario"},
		"a stream without defaults":          {text: put(nil, "scenario", "streams", 0, "result_bytes"), want: report.ErrNoReport, wantText: "no result_bytes or digest_bytes"},
		"a negative count":                   {text: put(-1, "stages", 1, "streams", 0, "arrivals"), want: report.ErrNoReport, wantText: "count -1"},
		"a count too large":                  {text: put(9e18, "stages", 1, "streams", 0, "answered"), want: report.ErrNoReport, wantText: "count 9000000000000000000"},
		"a negative length":                  {text: put(-5, "stages", 1, "seconds"), want: report.ErrNoReport, wantText: "duration -5 s"},
		"a cost too large":                   {text: put(1e300, "stages", 1, "costs", "server_cpu_s"), want: report.ErrNoReport, wantText: "1e+300"},
		"a deferred cost too large":          {text: put(1e300, "stages", 1, "costs", "server_cpu_after_s"), want: report.ErrNoReport, wantText: "1e+300"},
		"a negative log size":                {text: put(-1, "usage", 1, "log_bytes"), want: report.ErrNoReport, wantText: "usage: -1"},
		"two intervals at the same time":     {text: put(1e9, "intervals", 1, "at"), want: report.ErrNoReport, wantText: "interval 2"},
		"usage samples out of order":         {text: put(0.5e9, "usage", 1, "at"), want: report.ErrNoReport, wantText: "usage 2"},
		"a negative latency":                 {text: put(-1, "intervals", 1, "intended_p99"), want: report.ErrNoReport, wantText: "latency -1ns"},
		"a fault that ends before it starts": {text: put(1, "faults", 0, "ended"), want: report.ErrNoReport, wantText: "before it starts"},
		"a threshold out of bounds":          {text: put(1e200, "thresholds", 0, "value_found"), want: report.ErrNoReport, wantText: "threshold 1"},
		"a corrupt histogram":                {text: put("HISTFAAAAA", "stages", 1, "streams", 0, "intended"), want: report.ErrNoReport, wantText: "histogram"},
		"a negative decision":                {text: put(-3, "stages", 1, "streams", 0, "decisions", "GRANTED"), want: report.ErrNoReport, wantText: "count -3"},
		"too many cores":                     {text: put(1e9, "generator", "gomaxprocs"), want: report.ErrNoReport, wantText: "cores"},
		"a negative knee":                    {text: put(-1, "knee", "rate"), want: report.ErrNoReport, wantText: "knee"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, err := report.Read(strings.NewReader(c.text))
			if !errors.Is(err, c.want) || r != nil {
				t.Fatalf("Read = %v, %v; want %v", r != nil, err, c.want)
			}
			if !strings.Contains(err.Error(), c.wantText) {
				t.Errorf("error %q lacks %q", err, c.wantText)
			}
		})
	}
}

func TestReadIgnoresUnknownFields(t *testing.T) {
	t.Parallel()
	if _, err := report.Read(strings.NewReader(editedSample(t, func(r map[string]any) { r["later"] = 1 }))); err != nil {
		t.Error(err)
	}
}
