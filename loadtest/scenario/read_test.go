package scenario_test

import (
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/scenario"
)

// minimalYAML is the smallest valid scenario.
const minimalYAML = `name: plain
streams:
  - name: orders
stages:
  - {name: steady, for: 10s, rate: 100}
`

func mustRead(t *testing.T, text string) *scenario.Scenario {
	t.Helper()
	s, err := scenario.Read(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// yamlWith returns minimalYAML with extra stream fields, stage fields in place of the
// rate, and extra top-level fields.
func yamlWith(stream, stage, topLevel string) string {
	text := strings.Replace(minimalYAML, "name: orders", "name: orders\n"+indented(stream), 1)
	if stage != "" {
		text = strings.Replace(text, "rate: 100", stage, 1)
	}
	return text + topLevel
}

func indented(lines string) string {
	if lines == "" {
		return ""
	}
	return "    " + strings.ReplaceAll(lines, "\n", "\n    ")
}

func TestReadFillsInDefaults(t *testing.T) {
	t.Parallel()
	s := mustRead(t, minimalYAML)
	stream := s.Streams[0]
	if *stream.ResultBytes != 64 || *stream.DigestBytes != 32 {
		t.Errorf("results of %d and digests of %d bytes, want 64 and 32", *stream.ResultBytes, *stream.DigestBytes)
	}
	stream.ResultBytes, stream.DigestBytes = nil, nil
	want := scenario.Stream{
		Name: "orders", Consumer: "loadtest", Call: scenario.CallSDK, Work: scenario.WorkComplete, Share: 1,
		Arrivals: scenario.ArrivalsPoisson, Keys: scenario.KeysFresh, EventIDBytes: 40, InFlightMax: 4096, BacklogMax: 1_000_000,
	}
	if !reflect.DeepEqual(stream, want) {
		t.Errorf("got  %+v\nwant %+v", stream, want)
	}
	if s.Knee != (scenario.Knee{Achieved: 0.95, P99: time.Second}) {
		t.Errorf("knee = %+v, want 95%% achieved and a p99 of 1s", s.Knee)
	}
	batch := mustRead(t, yamlWith("call: batch\nduplicates: {share: 0.5}\nresult_bytes: 0\ndigest_bytes: 0", "", "lab: {}\n"))
	stream = batch.Streams[0]
	if stream.BatchMax != 256 || stream.Senders != 4 || stream.Linger != 4*time.Millisecond || stream.InFlightMax != 0 || stream.Duplicates.Lag != time.Second {
		t.Errorf("batch stream = %+v, want the batch defaults and a duplicate lag of 1s", stream)
	}
	if *stream.ResultBytes != 0 || *stream.DigestBytes != 0 {
		t.Error("an explicit size of 0 was replaced by the default")
	}
	if *batch.Lab != (scenario.Lab{Store: "embedded", Replicas: 1}) {
		t.Errorf("lab = %+v, want one replica with the embedded store", batch.Lab)
	}
	if own := mustRead(t, yamlWith("rate: 5", "warm_up: false", "")).Streams[0]; own.Share != 0 || own.Rate != 5 {
		t.Errorf("stream with its own rate = %+v, want rate 5 and no default share", own)
	}
}

// Each row has a scenario and a substring of its error. The row's name is the field or the rule
// that the scenario gets wrong. A ramp raises the rate in steps, and its knee is the highest rate
// that the server sustains. A lab is a set of servers that the load test starts itself.
func TestReadRejectsInvalidScenarios(t *testing.T) {
	t.Parallel()
	const lab = "lab: {store: postgresql, replicas: 2}\n"
	for name, tt := range map[string]struct{ text, want string }{
		"empty":                             {"", "empty"},
		"no YAML":                           {"name: [", "line 1"},
		"unknown field":                     {yamlWith("colour: red", "", ""), "line 4: streams[0]: unknown key \"colour\""},
		"unknown at the top":                {minimalYAML + "color: red\n", "line 6: unknown key \"color\""},
		"second document":                   {minimalYAML + "---\nname: b\n", "line 6"},
		"too long":                          {minimalYAML + "#" + strings.Repeat("x", 1<<20), "1 MiB"},
		"name":                              {strings.Replace(minimalYAML, "name: plain", "name: Not Plain", 1), `name "Not Plain"`},
		"no streams":                        {"name: a\nstages: [{name: s, for: 1s, rate: 1}]", "has 0 streams"},
		"no stages":                         {"name: a\nstreams: [{name: s}]", "has 0 stages"},
		"valid":                             {minimalYAML, ""},
		"knee share":                        {minimalYAML + "knee: {achieved: 1.5}\n", "knee: achieved 1.5"},
		"knee NaN":                          {minimalYAML + "knee: {achieved: .nan}\n", "knee.achieved"},
		"knee p99":                          {minimalYAML + "knee: {p99: 1us}\n", "knee: p99 1µs"},
		"stage name":                        {strings.Replace(minimalYAML, "{name: steady", "{name: A B", 1), `stage "A B"`},
		"stage too short":                   {strings.Replace(minimalYAML, "for: 10s", "for: 1ms", 1), "1ms is outside the range 100ms-7d"},
		"stage negative":                    {strings.Replace(minimalYAML, "for: 10s", "for: -10s", 1), "-10s is outside the range"},
		"rate negative":                     {yamlWith("", "rate: -1", ""), "rate -1"},
		"rate NaN":                          {yamlWith("", "rate: .nan", ""), "stages[0].rate"},
		"rate infinite":                     {yamlWith("", "rate: .inf", ""), "stages[0].rate"},
		"rate impossible":                   {yamlWith("", "rate: 1e7", ""), "rate 1e+07"},
		"no rate":                           {yamlWith("", "warm_up: false", ""), "one of rate, of_knee and ramp"},
		"two rates":                         {yamlWith("", "rate: 1, ramp: {from: 1, to: 2, steps: 2}", ""), "one of rate"},
		"stage rate that no stream uses":    {yamlWith("rate: 5", "", ""), "set their own rate"},
		"stage without a stream":            {yamlWith("stages: [steady]", "rate: 1}\n  - {name: quiet, for: 1s", ""), `stage "quiet": no stream runs in it`},
		"all warm up":                       {yamlWith("", "rate: 1, warm_up: true", ""), "every stage is a warm-up"},
		"of_knee without an earlier ramp":   {yamlWith("", "of_knee: 1", ""), "needs an earlier ramp"},
		"of_knee after only a warm-up ramp": {yamlWith("", "warm_up: true, ramp: {from: 1, to: 2, steps: 2}}\n  - {name: b, for: 1s, of_knee: 1", ""), "needs an earlier ramp"},
		"of_knee too much":                  {yamlWith("", "ramp: {from: 1, to: 2, steps: 2}}\n  - {name: b, for: 1s, of_knee: 11", ""), "of_knee 11"},
		"ramp down":                         {yamlWith("", "ramp: {from: 2, to: 1, steps: 2}", ""), "ramp from 2 to 1"},
		"ramp from 0":                       {yamlWith("", "ramp: {from: 0, to: 1, steps: 2}", ""), "ramp from 0 to 1"},
		"ramp NaN":                          {yamlWith("", "ramp: {from: 1, to: .nan, steps: 2}", ""), "ramp.to"},
		"one step":                          {yamlWith("", "ramp: {from: 1, to: 2, steps: 1}", ""), "steps 1 "},
		"too many steps":                    {yamlWith("", "ramp: {from: 1, to: 2, steps: 101}", ""), "steps 101"},
		"tenant":                            {yamlWith("tenant: A", "", ""), `tenant "A"`},
		"call":                              {yamlWith("call: shout", "", ""), `call "shout"`},
		"work":                              {yamlWith("work: rest", "", ""), `work "rest"`},
		"do must complete":                  {yamlWith("call: do\nwork: claim", "", ""), "requires work: complete"},
		"batch with handlers":               {yamlWith("call: batch\nhandler_time: 1s", "", ""), "handler_time"},
		"claim with handlers":               {yamlWith("work: claim\nhandler_time: 1s", "", ""), "handler_time"},
		"arrivals":                          {yamlWith("arrivals: late", "", ""), `arrivals "late"`},
		"rate and share":                    {yamlWith("rate: 1\nshare: 1", "", ""), "rate or share"},
		"stream rate":                       {yamlWith("rate: -1", "", ""), `stream "orders": rate -1`},
		"share":                             {yamlWith("share: -1", "", ""), "share -1"},
		"share NaN":                         {yamlWith("share: .nan", "", ""), "streams[0].share"},
		"stream's stage":                    {yamlWith("stages: [nowhere]", "", ""), `unknown stage "nowhere"`},
		"keys":                              {yamlWith("keys: rusty", "", ""), `keys "rusty"`},
		"no space":                          {yamlWith("keys: uniform", "", ""), "space 0"},
		"space too large":                   {yamlWith("keys: uniform\nspace: 10000001", "", ""), "space 10000001"},
		"space with fresh keys":             {yamlWith("space: 5", "", ""), "space applies only"},
		"exponent":                          {yamlWith("keys: zipf\nspace: 5\nexponent: 1", "", ""), "exponent 1 "},
		"exponent NaN":                      {yamlWith("keys: zipf\nspace: 5\nexponent: .nan", "", ""), "streams[0].exponent"},
		"exponent of uniform":               {yamlWith("keys: uniform\nspace: 5\nexponent: 2", "", ""), "exponent applies only"},
		"all duplicates":                    {yamlWith("duplicates: {share: 1}", "", ""), "duplicates.share 1"},
		"duplicates NaN":                    {yamlWith("duplicates: {share: .nan}", "", ""), "duplicates.share"},
		"duplicates with uniform keys":      {yamlWith("keys: uniform\nspace: 5\nduplicates: {share: 0.1}", "", ""), "duplicates applies only"},
		"lag alone":                         {yamlWith("duplicates: {lag: 1s}", "", ""), "lag requires"},
		"lag":                               {yamlWith("duplicates: {share: 0.5, lag: 8d}", "", ""), "duplicates.lag 192h"},
		"results":                           {yamlWith("result_bytes: 600000", "", ""), "result_bytes 600000"},
		"results negative":                  {yamlWith("result_bytes: -1", "", ""), "result_bytes -1"},
		"digests":                           {yamlWith("digest_bytes: 65", "", ""), "digest_bytes 65"},
		"short IDs":                         {yamlWith("event_id_bytes: 32", "", ""), "event_id_bytes 32"},
		"long IDs":                          {yamlWith("event_id_bytes: 513", "", ""), "event_id_bytes 513"},
		"handler":                           {yamlWith("handler_time: 2h", "", ""), "handler_time 2h0m0s"},
		"lease":                             {yamlWith("lease: 10ms", "", ""), "lease 10ms"},
		"in flight":                         {yamlWith("in_flight_max: -1", "", ""), "in_flight_max -1"},
		"backlog":                           {yamlWith("backlog_max: 10000001", "", ""), "backlog_max 10000001"},
		"linger alone":                      {yamlWith("linger: 1ms", "", ""), "only to call: batch"},
		"batch_max alone":                   {yamlWith("batch_max: 5", "", ""), "only to call: batch"},
		"senders alone":                     {yamlWith("senders: 5", "", ""), "only to call: batch"},
		"in flight of a batch":              {yamlWith("call: batch\nin_flight_max: 5", "", ""), "in_flight_max does not apply"},
		"batch":                             {yamlWith("call: batch\nbatch_max: 501", "", ""), "batch_max 501"},
		"clients":                           {yamlWith("clients: 1025", "", ""), "clients 1025"},
		"clients without SDK":               {yamlWith("call: unary\nclients: 2", "", ""), "only to call: sdk"},
		"senders":                           {yamlWith("call: batch\nsenders: 65", "", ""), "senders 65"},
		"linger":                            {yamlWith("call: batch\nlinger: 2s", "", ""), "linger 2s"},
		"batch larger than 1 MiB":           {yamlWith("call: batch\nresult_bytes: 65536", "", ""), "lower batch_max"},
		"fault without lab":                 {minimalYAML + "faults: [{kind: slow_disk, at: 1s, for: 1s, delay: 1s}]\n", "require a lab"},
		"store":                             {minimalYAML + "lab: {store: paper}\n", `store "paper"`},
		"replicas":                          {minimalYAML + "lab: {store: postgresql, replicas: 9}\n", "replicas 9"},
		"embedded replicas":                 {minimalYAML + "lab: {replicas: 2}\n", "only one replica"},
		"fault kind":                        {minimalYAML + lab + "faults: [{kind: rain, at: 1s, for: 1s}]\n", `fault 1: kind "rain"`},
		"fault that lasts 0":                {minimalYAML + lab + "faults: [{kind: kill_replica, at: 1s}]\n", "for must be above 0"},
		"fault before the start":            {minimalYAML + lab + "faults: [{kind: kill_replica, at: -1s, for: 1s}]\n", "at must be"},
		"fault at the end":                  {minimalYAML + lab + "faults: [{kind: kill_replica, at: 9s, for: 1s}]\n", "ends at 10s"},
		"slow disk, no delay":               {minimalYAML + lab + "faults: [{kind: slow_disk, at: 1s, for: 1s}]\n", "requires a delay"},
		"delay of a kill":                   {minimalYAML + lab + "faults: [{kind: kill_replica, at: 1s, for: 1s, delay: 1s}]\n", "requires a delay"},
		"delay negative":                    {minimalYAML + lab + "faults: [{kind: kill_replica, at: 1s, for: 1s, delay: -1s}]\n", "requires a delay"},
		"replica":                           {minimalYAML + lab + "faults: [{kind: kill_replica, at: 1s, for: 1s, replica: 2}]\n", "replica 2"},
		"no database":                       {minimalYAML + "lab: {}\nfaults: [{kind: restart_database, at: 1s, for: 1s}]\n", "requires store: postgresql"},
		"threshold's stage":                 {minimalYAML + "thresholds: ['warm: errors < 1%']\n", `unknown stage "warm"`},
		"threshold's stream":                {minimalYAML + "thresholds: ['/x: errors < 1%']\n", `unknown stream "x"`},
		"recovery without a fault":          {minimalYAML + "thresholds: ['recovery < 1s']\n", "requires a fault"},
		"error names threshold's line":      {minimalYAML + "thresholds:\n  - errors < 1%\n  - nonsense\n", "line 8: threshold"},
		"threshold is not a string":         {minimalYAML + "thresholds: [[1]]\n", "line 6: a threshold must be a string"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, err := scenario.Read(strings.NewReader(tt.text))
			if tt.want == "" {
				if err != nil {
					t.Fatal(err)
				}
				return
			}
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
			if s != nil {
				t.Error("Read returned a scenario with an error")
			}
		})
	}
}

// Names ignore case, numbers may be quoted, and sizes and durations take the usual units.
func TestReadAcceptsAlternativeSpellingsOfValues(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for text, lag := range map[string]time.Duration{"1d": day, "1w": 7 * day} {
		s := mustRead(t, yamlWith("call: SDK\nresult_bytes: 1.5KiB\nduplicates: {share: '0.25', lag: "+text+"}", `rate: "20"`,
			"lab: {store: Embedded}\nfaults: [{kind: kill-replica, at: 1s, for: 1s}]\nthresholds: ['recovery < 1min']\n"))
		stream := s.Streams[0]
		if stream.Duplicates != (scenario.Duplicates{Share: 0.25, Lag: lag}) || stream.Call != scenario.CallSDK || *stream.ResultBytes != 1536 ||
			s.Stages[0].Rate != 20 || s.Faults[0].Kind != scenario.FaultKillReplica || s.Thresholds[0].Value != 60 {
			t.Errorf("lag %s: scenario = %+v, want every value parsed, with a lag of %v", text, s, lag)
		}
	}
}

func TestValidateRejectsTooManyOrDuplicateEntries(t *testing.T) {
	t.Parallel()
	s := mustRead(t, minimalYAML)
	for range 33 {
		s.Streams = append(s.Streams, s.Streams[0])
	}
	for range 101 {
		s.Stages = append(s.Stages, s.Stages[0])
		s.Faults = append(s.Faults, scenario.Fault{})
	}
	for range 201 {
		s.Thresholds = append(s.Thresholds, scenario.Threshold{})
	}
	err := s.Validate()
	for _, want := range []string{
		"has 34 streams", "has 102 stages", "more than 100 faults", "more than 200 thresholds",
		`stream "orders" is defined twice`, `stage "steady" is defined twice`,
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestReadReportsAllErrorsAtOnce(t *testing.T) {
	t.Parallel()
	_, err := scenario.Read(strings.NewReader(yamlWith("call: shout\nlease: 1ms\nshare: -1", "rate: -5", "knee: {p99: 5h}\n")))
	for _, want := range []string{`call "shout"`, "lease 1ms", "share -1", "rate -5", "p99 5h"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestRampStepsAreGeometricAndCountInSlowestPass(t *testing.T) {
	t.Parallel()
	r := scenario.Ramp{From: 100, To: 1600, Steps: 5}
	for i, want := range []float64{100, 200, 400, 800, 1600} {
		if got := r.Rates()[i]; math.Abs(got-want) > 1e-6 {
			t.Errorf("step %d: %v, want %v", i, got, want)
		}
	}
	s := mustRead(t, yamlWith("", "ramp: {from: 1, to: 2, steps: 7}}\n  - {name: b, for: 3s, of_knee: 1", ""))
	// SlowestPass is the longest that the scenario can take. The ramp has 7 steps, and may repeat
	// one and add refining steps, each of 10 s. Stage b adds 3 s.
	if got, want := s.SlowestPass(), time.Duration(7+1+s.Stages[0].Ramp.Refines())*10*time.Second+3*time.Second; got != want {
		t.Errorf("SlowestPass = %v, want %v", got, want)
	}
}

// A report embeds its scenario as JSON.
func TestScenarioSurvivesAJSONRoundTrip(t *testing.T) {
	t.Parallel()
	s := mustRead(t, yamlWith("call: batch\nduplicates: {share: 0.5}\nresult_bytes: 0", "",
		"lab: {}\nfaults: [{kind: slow_disk, at: 1s, for: 2s, delay: 30ms}]\nthresholds: ['steady/orders: achieved >= 98%', 'recovery < 5s']\n"))
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	var decoded scenario.Scenario
	if err := json.Unmarshal(text, &decoded); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(*s, decoded) {
		t.Errorf("wrote %+v\nread  %+v", *s, decoded)
	}
	if err := decoded.Validate(); err != nil {
		t.Error(err)
	}
}

func TestBundledScenariosAreValidDescribedAndShort(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../scenarios/*.yaml")
	if err != nil || len(files) < 10 {
		t.Fatalf("found %d scenarios, error %v; want at least 10", len(files), err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			s := mustRead(t, string(text))
			switch {
			case s.Name+".yaml" != filepath.Base(file):
				t.Errorf("name = %q, want the file's name", s.Name)
			case s.Description == "" || len(s.Thresholds) == 0:
				t.Error("the scenario lacks a description or thresholds")
			case s.Name != "soak" && s.SlowestPass() > 2*time.Minute:
				t.Errorf("it can take %v, want at most 2m", s.SlowestPass())
			}
		})
	}
}

// Read must not panic, and a scenario that it accepts must pass Validate.
func FuzzRead(f *testing.F) {
	f.Add(minimalYAML)
	f.Add(yamlWith("call: batch\nduplicates: {share: 0.5}", "", "lab: {}\nthresholds: ['errors < 1%']\n"))
	f.Add("streams: [{}]\nstages: [{ramp: {}}]\nfaults: [{}]\nlab: {}")
	f.Add("name: &a [*a]")
	f.Fuzz(func(t *testing.T, text string) {
		s, err := scenario.Read(strings.NewReader(text))
		if err != nil {
			return
		}
		if err := s.Validate(); err != nil {
			t.Errorf("Read accepted %q, but Validate = %v", text, err)
		}
		for i := range s.Stages {
			if r := s.Stages[i].Ramp; r != nil && (r.Rates()[0] <= 0 || len(r.Rates()) != r.Steps) {
				t.Errorf("ramp %+v: want one positive rate per step", r)
			}
		}
	})
}
