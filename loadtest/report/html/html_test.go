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

func drawn(t *testing.T, r *report.Report) string {
	t.Helper()
	var b bytes.Buffer
	if err := html.Write(&b, r); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// part is a section of a page.
func part(t *testing.T, page, id string) string {
	t.Helper()
	_, after, found := strings.Cut(page, `<section id="`+id+`"`)
	if !found {
		t.Fatalf("there is no section %q", id)
	}
	inside, _, _ := strings.Cut(after, "</section>")
	return inside
}

var sections = []string{
	"stages", "curve", "time", "decisions", "errors", "promises", "thresholds", "faults", "costs", "resources", "headroom", "model", "setting", "caveats", "again",
}

func TestPageHasItsParts(t *testing.T) {
	t.Parallel()
	page := drawn(t, reporttest.Sample())
	last := strings.Index(page, "Passed. No guarantee was violated. All thresholds were met (3). The generator kept up.")
	if last < 0 {
		t.Fatal("the verdict is not there")
	}
	for _, id := range sections {
		at := strings.Index(page, `<section id="`+id+`"`)
		if at < last {
			t.Errorf("section %q is not there, or not in its place", id)
		}
		last = at
	}
	for id, says := range map[string][]string{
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
		text := part(t, page, id)
		for _, want := range says {
			if !strings.Contains(text, want) {
				t.Errorf("section %q does not say %q", id, want)
			}
		}
	}
}

func TestPageSaysWhatWentWrong(t *testing.T) {
	t.Parallel()
	r := reporttest.Sample()
	r.Violations, r.ViolationsFirst = 2, []report.Violation{{At: time.Minute, Stream: "orders", EventID: "event-7", Rule: "one winner", What: "two grants"}}
	r.Thresholds[1].Held = false
	r.Faults[0].Recovered = nil
	r.Stages[1].Streams[0].Errors = map[string]int64{"unavailable": 40}
	r.Stages[1].Streams[0].Failed, r.Stages[1].Streams[0].Unstarted = 40, 9
	r.Stages[2].Costs.GeneratorCPU = 33
	page := drawn(t, r)
	for id, says := range map[string][]string{
		"promises": {"event-7", "two grants", "1:00", "first 1 of 2"}, "thresholds": {"MISSED"}, "faults": {"never"},
		"errors": {"unavailable", "0.20 %", "<td class=\"text\">unstarted"}, "headroom": {"generator-bound", "3.30 of 4"}, "stages": {`class="doubtful"`},
		"caveats": {"Failed and unstarted arrivals count toward intended latency"},
	} {
		for _, want := range says {
			if !strings.Contains(part(t, page, id), want) {
				t.Errorf("section %q does not say %q", id, want)
			}
		}
	}
	if !strings.Contains(page, "Failed. Guarantees were violated 2 times. 1 of 3 thresholds were missed. The generator limited") {
		t.Error("the verdict does not say so")
	}
}

func TestPageAsksForNothing(t *testing.T) {
	t.Parallel()
	page := drawn(t, reporttest.Sample())
	for _, never := range []string{"<script", "<img", "<link", "@import", "url(", "src=", "ZgotmplZ", "NaN", "Inf", "%!"} {
		if strings.Contains(page, never) {
			t.Errorf("the page has %q", never)
		}
	}
	for _, link := range regexp.MustCompile(`href="([^"]*)"`).FindAllStringSubmatch(page, -1) {
		if !strings.HasPrefix(link[1], "#") || !strings.Contains(page, `id="`+link[1][1:]+`"`) {
			t.Errorf("a link to %q", link[1])
		}
	}
	ids := map[string]bool{}
	for _, id := range regexp.MustCompile(` id="([^"]*)"`).FindAllStringSubmatch(page, -1) {
		if ids[id[1]] {
			t.Errorf("id %q is there twice", id[1])
		}
		ids[id[1]] = true
	}
	for _, by := range regexp.MustCompile(`aria-labelledby="([^"]*)"`).FindAllStringSubmatch(page, -1) {
		for _, id := range strings.Fields(by[1]) {
			if !ids[id] {
				t.Errorf("something is labelled by %q, which is not there", id)
			}
		}
	}
}

var picture = regexp.MustCompile(`(?s)<svg[^>]* role="img".*?</svg>`)

func TestChartsAreSoundAndHaveTheirFigures(t *testing.T) {
	t.Parallel()
	page := drawn(t, reporttest.Sample())
	pictures := picture.FindAllString(page, -1)
	if len(pictures) != 9 || strings.Count(page, "<summary>Data</summary>") != len(pictures) {
		t.Errorf("%d charts, %d tables behind them; want 9", len(pictures), strings.Count(page, "<summary>Data</summary>"))
	}
	for _, svg := range pictures {
		dec := xml.NewDecoder(strings.NewReader(svg))
		for {
			if _, err := dec.Token(); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				t.Fatalf("%v in %.200s", err, svg)
			}
		}
		if !strings.Contains(svg, "<title id=") || !strings.Contains(svg, "<desc id=") || !strings.Contains(svg, ` d="M`) {
			t.Errorf("no title, no description or no line: %.300s", svg)
		}
	}
}

func TestNobodysTextIsMarkup(t *testing.T) {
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
	page := drawn(t, r)
	if strings.Contains(page, "<script") || strings.Contains(page, "<b onload") {
		t.Error("text of the report became markup")
	}
	if n := strings.Count(page, "&lt;script&gt;"); n < 30 {
		t.Errorf("only %d places show it as text", n)
	}
	if !strings.Contains(part(t, page, "again"), `--url &#39;&#34;&gt;`) {
		t.Error("the command does not quote the URL")
	}
}

func TestEmptyReports(t *testing.T) {
	t.Parallel()
	page := drawn(t, &report.Report{})
	for id, want := range map[string]string{
		"curve": "at least two measured stages", "time": "shorter than one second", "decisions": "no decisions", "thresholds": "no thresholds",
		"faults": "No faults were injected", "resources": "Not measured", "model": "could not be fitted", "costs": "No claim was answered",
	} {
		if !strings.Contains(part(t, page, id), want) {
			t.Errorf("section %q does not say %q", id, want)
		}
	}
	if strings.Contains(page, "NaN") || strings.Contains(page, "Inf") {
		t.Error("nothing was divided by nothing")
	}
}

func TestLongRunsMakeNoLongPages(t *testing.T) {
	t.Parallel()
	r := reporttest.Sample()
	one, look := r.Intervals[0], r.Usage[0]
	r.Intervals, r.Usage = nil, nil
	for i := range 10_001 {
		one.At, look.At = time.Duration(i+1)*time.Second, time.Duration(i+1)*time.Second
		look.CPU = float64(i)
		one.IntendedP99 = 10 * time.Millisecond
		if i == 5_432 {
			one.IntendedP99 = 77 * time.Second
		}
		r.Intervals, r.Usage = append(r.Intervals, one), append(r.Usage, look)
	}
	page := drawn(t, r)
	if len(page) > 1<<20 {
		t.Errorf("%d bytes", len(page))
	}
	if text := part(t, page, "time"); !strings.Contains(text, "77 s") || !strings.Contains(text, "Each point is 42 seconds") {
		t.Error("the worst second is not shown, or it is not said what a point is")
	}
}

func TestNothingIsAFlatLine(t *testing.T) {
	t.Parallel()
	text := part(t, drawn(t, reporttest.Sample()), "time") // nothing waits in it
	if strings.Contains(text, "e-1") {
		t.Error("an axis of nothing is magnified")
	}
}

func TestGapsAreNoLines(t *testing.T) {
	t.Parallel()
	r := reporttest.Sample()
	r.Usage[20].CPU = 0 // started again
	text := part(t, drawn(t, r), "resources")
	path := regexp.MustCompile(`<path class="line s1" d="([^"]*)"`).FindStringSubmatch(text)
	if path == nil || strings.Count(path[1], "M") != 2 {
		t.Errorf("cores in use: %v; want two lines", path)
	}
}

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
		page := drawn(t, r)
		if strings.Contains(page, `="NaN`) || strings.Contains(page, "MNaN") || strings.Contains(page, "Inf ") {
			t.Error("a chart has no place for something")
		}
		c := report.Compare(r, r, report.ToleranceDefault)
		if worse := c.Regressions(0.1); worse != nil {
			t.Errorf("it is worse than itself: %q", worse)
		}
		if err := r.Write(io.Discard); err != nil {
			t.Error(err)
		}
		_ = fmt.Sprint(r.Verdict(), r.Bend(), r.Headroom())
	})
}
