package html_test

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/report/html"
	"github.com/warifu/warifu/loadtest/report/reporttest"
	"github.com/warifu/warifu/loadtest/scenario"
)

func renderPage(t *testing.T, r *report.Report) string {
	t.Helper()
	var b bytes.Buffer
	if err := html.Write(&b, r); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// section returns the HTML of the page's section with the given ID.
func section(t *testing.T, page, id string) string {
	t.Helper()
	_, after, found := strings.Cut(page, `<section id="`+id+`"`)
	if !found {
		t.Fatalf("there is no section %q", id)
	}
	inside, _, _ := strings.Cut(after, "</section>")
	return inside
}

var sectionOrder = []string{
	"stages", "curve", "time", "decisions", "errors", "promises", "thresholds", "faults", "costs", "resources", "headroom", "model", "setting", "caveats", "again",
}

// The expected texts are figures of reporttest.Sample, a passing run with a warm-up, a steady
// stage, a ramp and one fault. The knee is the highest rate that the ramp sustained. "promises"
// is the section on violated guarantees, and "again" has the command that repeats the run.
func TestPageShowsVerdictAndEverySectionInOrder(t *testing.T) {
	t.Parallel()
	page := renderPage(t, reporttest.Sample())
	last := strings.Index(page, "Passed. No guarantee was violated. All thresholds were met (3). The generator kept up.")
	if last < 0 {
		t.Fatal("the page lacks the verdict")
	}
	for _, id := range sectionOrder {
		at := strings.Index(page, `<section id="`+id+`"`)
		if at < last {
			t.Errorf("section %q is missing or out of order", id)
		}
		last = at
	}
	for id, wantTexts := range map[string][]string{
		"stages":     {"ramp 2", "6,000", "4,200", "<td>no</td>", "not counted", "10.0 ms"},
		"curve":      {"knee 3,000/s", "The knee is at 3,000 claims/s", "service p99", `class="s2 hollow"`},
		"time":       {"band-warm", "band-fault", "intended p99", "30 s", "Generator backlog"},
		"decisions":  {"GRANTED", "DUPLICATE", `class="area s1"`, "80 %"},
		"errors":     {"No errors."},
		"promises":   {"No violations"},
		"thresholds": {"steady: intended_p99 &lt; 500ms", "250 ms", ">pass<"},
		"faults":     {"kill_replica", "2s"},
		"costs":      {"25 µs", "20 µs", "300 B", "80 %"},
		"resources":  {"Cores in use", "Disk", "MiB"},
		"headroom":   {"0.04 of 4", "ok"},
		"model":      {"µs per call", "bytes per record"},
		"setting":    {"share a machine", "c0ffee", "linger 20ms", "20 % within 2s"},
		"caveats":    {"Results vary between runs", "Not measured: which resource", "Not measured: long-term growth"},
		"again":      {"warifu loadtest run scenario.yaml --seed 7", "name: sample"},
	} {
		text := section(t, page, id)
		for _, want := range wantTexts {
			if !strings.Contains(text, want) {
				t.Errorf("section %q lacks %q", id, want)
			}
		}
	}
}

func TestPageOfAFailedRunShowsEachProblem(t *testing.T) {
	t.Parallel()
	r := reporttest.Sample()
	r.Violations, r.ViolationsFirst = 2, []report.Violation{{At: time.Minute, Stream: "orders", EventID: "event-7", Rule: "one winner", What: "two grants"}}
	r.Thresholds[1].Held = false
	r.Faults[0].Recovered = nil
	r.Stages[1].Streams[0].Errors = map[string]int64{"unavailable": 40}
	r.Stages[1].Streams[0].Failed, r.Stages[1].Streams[0].Unstarted = 40, 9
	r.Stages[2].Costs.GeneratorCPU = 33
	page := renderPage(t, r)
	for id, wantTexts := range map[string][]string{
		"promises": {"event-7", "two grants", "1:00", "first 1 of 2"}, "thresholds": {"MISSED"}, "faults": {"never"},
		"errors": {"unavailable", "0.20 %", "<td class=\"text\">unstarted"}, "headroom": {"generator-bound", "3.30 of 4"}, "stages": {`class="doubtful"`},
		"caveats": {"Failed and unstarted arrivals count toward intended latency"},
	} {
		for _, want := range wantTexts {
			if !strings.Contains(section(t, page, id), want) {
				t.Errorf("section %q lacks %q", id, want)
			}
		}
	}
	if !strings.Contains(page, "Failed. Guarantees were violated 2 times. 1 of 3 thresholds were missed. The generator limited") {
		t.Error("the page lacks the failing verdict with its reasons")
	}
}

// The page loads nothing, has no formatting errors, and its internal references resolve.
// html/template writes ZgotmplZ in place of an unsafe value.
func TestPageIsSelfContained(t *testing.T) {
	t.Parallel()
	page := renderPage(t, reporttest.Sample())
	for _, forbidden := range []string{"<script", "<img", "<link", "@import", "url(", "src=", "ZgotmplZ", "NaN", "Inf", "%!"} {
		if strings.Contains(page, forbidden) {
			t.Errorf("the page contains the forbidden text %q", forbidden)
		}
	}
	for _, link := range regexp.MustCompile(`href="([^"]*)"`).FindAllStringSubmatch(page, -1) {
		if !strings.HasPrefix(link[1], "#") || !strings.Contains(page, `id="`+link[1][1:]+`"`) {
			t.Errorf("link %q does not point to an element of the page", link[1])
		}
	}
	ids := map[string]bool{}
	for _, id := range regexp.MustCompile(` id="([^"]*)"`).FindAllStringSubmatch(page, -1) {
		if ids[id[1]] {
			t.Errorf("duplicate id %q", id[1])
		}
		ids[id[1]] = true
	}
	for _, by := range regexp.MustCompile(`aria-labelledby="([^"]*)"`).FindAllStringSubmatch(page, -1) {
		for id := range strings.FieldsSeq(by[1]) {
			if !ids[id] {
				t.Errorf("aria-labelledby refers to the missing id %q", id)
			}
		}
	}
}

var chartPattern = regexp.MustCompile(`(?s)<svg[^>]* role="img".*?</svg>`)

func TestChartsAreValidAccessibleSVGWithDataTables(t *testing.T) {
	t.Parallel()
	page := renderPage(t, reporttest.Sample())
	charts := chartPattern.FindAllString(page, -1)
	if len(charts) != 9 || strings.Count(page, "<summary>Data</summary>") != len(charts) {
		t.Errorf("%d charts and %d data tables, want 9 of each", len(charts), strings.Count(page, "<summary>Data</summary>"))
	}
	for _, svg := range charts {
		dec := xml.NewDecoder(strings.NewReader(svg))
		for {
			if _, err := dec.Token(); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				t.Fatalf("invalid XML: %v in %.200s", err, svg)
			}
		}
		if !strings.Contains(svg, "<title id=") || !strings.Contains(svg, "<desc id=") || !strings.Contains(svg, ` d="M`) {
			t.Errorf("chart lacks a title, a description or a path: %.300s", svg)
		}
	}
}

func TestReportTextIsEscaped(t *testing.T) {
	t.Parallel()
	const evil = `"><script>alert(1)</script><b onload='x'>`
	r := reporttest.Sample()
	r.Scenario.Name, r.Scenario.Description, r.RunID = evil, evil, evil
	r.Server = report.Server{URL: evil, Version: evil, Store: evil, Metrics: evil, Cores: 2}
	r.Generator.CPU, r.Generator.Kernel, r.Generator.Commit = evil, evil, evil
	r.Knee.Why = evil
	r.Faults[0].Kind = scenario.FaultKind(evil)
	r.Thresholds[0].Text, r.Thresholds[0].Why, r.Thresholds[0].Held = evil, evil, false
	r.Violations, r.ViolationsFirst = 1, []report.Violation{{Stream: evil, EventID: evil, Rule: evil, What: evil}}
	for i := range r.Scenario.Streams {
		r.Scenario.Streams[i].Name, r.Scenario.Streams[i].Tenant, r.Scenario.Streams[i].Consumer = evil, evil, evil
	}
	for i := range r.Stages {
		s := &r.Stages[i]
		s.Name, s.Streams[0].Name = evil, evil
		s.Streams[0].Decisions[evil], s.Streams[0].Errors = 5, map[string]int64{evil: 7}
	}
	for i := range r.Intervals {
		r.Intervals[i].Decisions[evil] = 9
	}
	page := renderPage(t, r)
	if strings.Contains(page, "<script") || strings.Contains(page, "<b onload") {
		t.Error("the page contains unescaped text from the report")
	}
	if n := strings.Count(page, "&lt;script&gt;"); n < 30 {
		t.Errorf("the escaped text appears %d times, want at least 30", n)
	}
	if !strings.Contains(section(t, page, "again"), `--url &#39;&#34;&gt;`) {
		t.Error("the command does not quote the URL")
	}
}

func TestEmptyReportExplainsEachMissingSection(t *testing.T) {
	t.Parallel()
	page := renderPage(t, &report.Report{})
	for id, want := range map[string]string{
		"curve": "at least two measured stages", "time": "shorter than one second", "decisions": "no decisions", "thresholds": "no thresholds",
		"faults": "No faults were injected", "resources": "Not measured", "model": "could not be fitted", "costs": "No claim was answered",
	} {
		if !strings.Contains(section(t, page, id), want) {
			t.Errorf("section %q lacks %q", id, want)
		}
	}
	if strings.Contains(page, "NaN") || strings.Contains(page, "Inf") {
		t.Error("the page contains NaN or Inf")
	}
}

func TestLongRunIsDownsampledAndKeepsItsWorstLatency(t *testing.T) {
	t.Parallel()
	r := reporttest.Sample()
	interval, usage := r.Intervals[0], r.Usage[0]
	r.Intervals, r.Usage = nil, nil
	for i := range 10_001 {
		interval.At, usage.At = time.Duration(i+1)*time.Second, time.Duration(i+1)*time.Second
		usage.CPU = float64(i)
		interval.IntendedP99 = 10 * time.Millisecond
		if i == 5_432 {
			interval.IntendedP99 = 77 * time.Second
		}
		r.Intervals, r.Usage = append(r.Intervals, interval), append(r.Usage, usage)
	}
	page := renderPage(t, r)
	if len(page) > 1<<20 {
		t.Errorf("the page has %d bytes, want at most 1 MiB", len(page))
	}
	// A chart has at most 240 points, so each covers 42 of the 10,001 seconds.
	if text := section(t, page, "time"); !strings.Contains(text, "77 s") || !strings.Contains(text, "Each point is 42 seconds") {
		t.Error("the time section lacks the 77 s spike or the note on 42 seconds per point")
	}
}

func TestAllZeroSeriesDoesNotGetATinyAxis(t *testing.T) {
	t.Parallel()
	text := section(t, renderPage(t, reporttest.Sample()), "time") // the sample's backlog is always 0
	if strings.Contains(text, "e-1") {
		t.Error("an axis has labels in scientific notation")
	}
}

func TestServerRestartLeavesAGapInTheCPUChart(t *testing.T) {
	t.Parallel()
	r := reporttest.Sample()
	r.Usage[20].CPU = 0 // a restart resets the counter
	text := section(t, renderPage(t, r), "resources")
	path := regexp.MustCompile(`<path class="line s1" d="([^"]*)"`).FindStringSubmatch(text)
	if path == nil || strings.Count(path[1], "M") != 2 {
		t.Errorf("path of the cores chart = %v, want two segments (two M commands)", path)
	}
}

// Every report that Read accepts must render, and compare as equal to itself.
func FuzzPage(f *testing.F) {
	var b bytes.Buffer
	if err := reporttest.Sample().Write(&b); err != nil {
		f.Fatal(err)
	}
	good := b.String()
	f.Add(good)
	for _, swap := range [][2]string{
		{`"seconds": 10`, `"seconds": 0`}, {`"seconds": 10`, `"seconds": 1e-300`}, {`"offered": 2000`, `"offered": 1e18`},
		{`"decisions"`, `"later"`}, {`"at": 1000000000`, `"at": 1`}, {`"rate": 3000`, `"rate": 1e-300`}, {`"cpu_s": 0.5`, `"cpu_s": 1e18`},
		{`"arrivals": 2000`, `"arrivals": 0`},
		{`"intended_p99": 10000000`, `"intended_p99": 0`}, {`"streams": [`, `"y": [`},
		{`"gomaxprocs": 4`, `"gomaxprocs": 0`},
	} {
		changed := strings.ReplaceAll(good, swap[0], swap[1])
		if changed == good {
			f.Fatalf("%q is not in the report", swap[0])
		}
		f.Add(changed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		r, err := report.Read(strings.NewReader(text))
		if err != nil {
			return
		}
		page := renderPage(t, r)
		if strings.Contains(page, `="NaN`) || strings.Contains(page, "MNaN") || strings.Contains(page, "Inf ") {
			t.Error("a chart has NaN or Inf coordinates")
		}
		c := report.Compare(r, r, report.ToleranceDefault)
		if worse := c.Regressions(0.1); worse != nil {
			t.Errorf("regressions against itself = %q, want none", worse)
		}
		if err := r.Write(io.Discard); err != nil {
			t.Error(err)
		}
		_ = fmt.Sprint(r.Verdict(), r.Bend(), r.Headroom())
	})
}
