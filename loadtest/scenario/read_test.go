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

// plain is a scenario with nothing wrong; each line can be told from the others.
const plain = `name: plain
streams:
  - name: orders
stages:
  - {name: steady, for: 10s, rate: 100}
`

func read(t *testing.T, text string) *scenario.Scenario {
	t.Helper()
	s, err := scenario.Read(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// with is plain with more of its stream, its stage, and the whole.
func with(stream, stage, whole string) string {
	text := strings.Replace(plain, "name: orders", "name: orders\n"+indented(stream), 1)
	if stage != "" {
		text = strings.Replace(text, "rate: 100", stage, 1)
	}
	return text + whole
}

func indented(lines string) string {
	if lines == "" {
		return ""
	}
	return "    " + strings.ReplaceAll(lines, "\n", "\n    ")
}

func TestDefaults(t *testing.T) {
	t.Parallel()
	s := read(t, plain)
	x := s.Streams[0]
	if *x.ResultBytes != 64 || *x.DigestBytes != 32 {
		t.Errorf("results of %d, digests of %d bytes", *x.ResultBytes, *x.DigestBytes)
	}
	x.ResultBytes, x.DigestBytes = nil, nil
	want := scenario.Stream{
		Name: "orders", Consumer: "loadtest", Call: scenario.CallSDK, Work: scenario.WorkComplete, Share: 1,
		Arrivals: scenario.ArrivalsPoisson, Keys: scenario.KeysFresh, EventIDBytes: 40, InFlightMax: 4096, BacklogMax: 1_000_000,
	}
	if !reflect.DeepEqual(x, want) {
		t.Errorf("got  %+v\nwant %+v", x, want)
	}
	if s.Knee != (scenario.Knee{Achieved: 0.95, P99: time.Second}) {
		t.Errorf("knee %+v", s.Knee)
	}
	b := read(t, with("call: batch\nduplicates: {share: 0.5}\nresult_bytes: 0\ndigest_bytes: 0", "", "lab: {}\n"))
	x = b.Streams[0]
	if x.BatchMax != 256 || x.Senders != 4 || x.Linger != 4*time.Millisecond || x.InFlightMax != 0 || x.Duplicates.Lag != time.Second {
		t.Errorf("batch: %+v", x)
	}
	if *x.ResultBytes != 0 || *x.DigestBytes != 0 {
		t.Error("0 bytes became the default")
	}
	if *b.Lab != (scenario.Lab{Store: "embedded", Replicas: 1}) {
		t.Errorf("lab %+v", b.Lab)
	}
	if own := read(t, with("rate: 5", "warm_up: false", "")).Streams[0]; own.Share != 0 || own.Rate != 5 {
		t.Errorf("a rate of its own, and a share: %+v", own)
	}
}

// TestRefused has one row for each rule: the text, and what the error has to say.
func TestRefused(t *testing.T) {
	t.Parallel()
	const lab = "lab: {store: postgresql, replicas: 2}\n"
	for name, tt := range map[string]struct{ text, want string }{
		"empty":                {"", "empty"},
		"no YAML":              {"name: [", "line 1"},
		"unknown field":        {with("colour: red", "", ""), "line 4: streams[0]: unknown key \"colour\""},
		"unknown at the top":   {plain + "color: red\n", "line 6: unknown key \"color\""},
		"second document":      {plain + "---\nname: b\n", "line 6"},
		"too long":             {plain + "#" + strings.Repeat("x", 1<<20), "1 MiB"},
		"name":                 {strings.Replace(plain, "name: plain", "name: Not Plain", 1), `name "Not Plain"`},
		"no streams":           {"name: a\nstages: [{name: s, for: 1s, rate: 1}]", "has 0 streams"},
		"no stages":            {"name: a\nstreams: [{name: s}]", "has 0 stages"},
		"nothing wrong":        {plain, ""},
		"knee share":           {plain + "knee: {achieved: 1.5}\n", "knee: achieved 1.5"},
		"knee NaN":             {plain + "knee: {achieved: .nan}\n", "knee.achieved"},
		"knee p99":             {plain + "knee: {p99: 1us}\n", "knee: p99 1µs"},
		"stage name":           {strings.Replace(plain, "{name: steady", "{name: A B", 1), `stage "A B"`},
		"stage too short":      {strings.Replace(plain, "for: 10s", "for: 1ms", 1), "1ms is outside the range 100ms-7d"},
		"stage negative":       {strings.Replace(plain, "for: 10s", "for: -10s", 1), "-10s is outside the range"},
		"rate negative":        {with("", "rate: -1", ""), "rate -1"},
		"rate NaN":             {with("", "rate: .nan", ""), "stages[0].rate"},
		"rate infinite":        {with("", "rate: .inf", ""), "stages[0].rate"},
		"rate impossible":      {with("", "rate: 1e7", ""), "rate 1e+07"},
		"no rate":              {with("", "warm_up: false", ""), "one of rate, of_knee and ramp"},
		"two rates":            {with("", "rate: 1, ramp: {from: 1, to: 2, steps: 2}", ""), "one of rate"},
		"rate nobody follows":  {with("rate: 5", "", ""), "set their own rate"},
		"nobody runs":          {with("stages: [steady]", "rate: 1}\n  - {name: quiet, for: 1s", ""), `stage "quiet": no stream runs in it`},
		"all warm up":          {with("", "rate: 1, warm_up: true", ""), "every stage is a warm-up"},
		"no knee before":       {with("", "of_knee: 1", ""), "needs an earlier ramp"},
		"knee of a warm-up":    {with("", "warm_up: true, ramp: {from: 1, to: 2, steps: 2}}\n  - {name: b, for: 1s, of_knee: 1", ""), "needs an earlier ramp"},
		"of_knee too much":     {with("", "ramp: {from: 1, to: 2, steps: 2}}\n  - {name: b, for: 1s, of_knee: 11", ""), "of_knee 11"},
		"ramp down":            {with("", "ramp: {from: 2, to: 1, steps: 2}", ""), "ramp from 2 to 1"},
		"ramp from nothing":    {with("", "ramp: {from: 0, to: 1, steps: 2}", ""), "ramp from 0 to 1"},
		"ramp NaN":             {with("", "ramp: {from: 1, to: .nan, steps: 2}", ""), "ramp.to"},
		"one step":             {with("", "ramp: {from: 1, to: 2, steps: 1}", ""), "steps 1 "},
		"too many steps":       {with("", "ramp: {from: 1, to: 2, steps: 101}", ""), "steps 101"},
		"tenant":               {with("tenant: A", "", ""), `tenant "A"`},
		"call":                 {with("call: shout", "", ""), `call "shout"`},
		"work":                 {with("work: rest", "", ""), `work "rest"`},
		"do must complete":     {with("call: do\nwork: claim", "", ""), "requires work: complete"},
		"batch with handlers":  {with("call: batch\nhandler_time: 1s", "", ""), "handler_time"},
		"claim with handlers":  {with("work: claim\nhandler_time: 1s", "", ""), "handler_time"},
		"arrivals":             {with("arrivals: late", "", ""), `arrivals "late"`},
		"rate and share":       {with("rate: 1\nshare: 1", "", ""), "rate or share"},
		"stream rate":          {with("rate: -1", "", ""), `stream "orders": rate -1`},
		"share":                {with("share: -1", "", ""), "share -1"},
		"share NaN":            {with("share: .nan", "", ""), "streams[0].share"},
		"stream's stage":       {with("stages: [nowhere]", "", ""), `unknown stage "nowhere"`},
		"keys":                 {with("keys: rusty", "", ""), `keys "rusty"`},
		"no space":             {with("keys: uniform", "", ""), "space 0"},
		"space too large":      {with("keys: uniform\nspace: 10000001", "", ""), "space 10000001"},
		"space of fresh":       {with("space: 5", "", ""), "space applies only"},
		"exponent":             {with("keys: zipf\nspace: 5\nexponent: 1", "", ""), "exponent 1 "},
		"exponent NaN":         {with("keys: zipf\nspace: 5\nexponent: .nan", "", ""), "streams[0].exponent"},
		"exponent of uniform":  {with("keys: uniform\nspace: 5\nexponent: 2", "", ""), "exponent applies only"},
		"all duplicates":       {with("duplicates: {share: 1}", "", ""), "duplicates.share 1"},
		"duplicates NaN":       {with("duplicates: {share: .nan}", "", ""), "duplicates.share"},
		"duplicates of drawn":  {with("keys: uniform\nspace: 5\nduplicates: {share: 0.1}", "", ""), "duplicates applies only"},
		"lag alone":            {with("duplicates: {lag: 1s}", "", ""), "lag requires"},
		"lag":                  {with("duplicates: {share: 0.5, lag: 8d}", "", ""), "duplicates.lag 192h"},
		"results":              {with("result_bytes: 600000", "", ""), "result_bytes 600000"},
		"results negative":     {with("result_bytes: -1", "", ""), "result_bytes -1"},
		"digests":              {with("digest_bytes: 65", "", ""), "digest_bytes 65"},
		"short IDs":            {with("event_id_bytes: 32", "", ""), "event_id_bytes 32"},
		"long IDs":             {with("event_id_bytes: 513", "", ""), "event_id_bytes 513"},
		"handler":              {with("handler_time: 2h", "", ""), "handler_time 2h0m0s"},
		"lease":                {with("lease: 10ms", "", ""), "lease 10ms"},
		"in flight":            {with("in_flight_max: -1", "", ""), "in_flight_max -1"},
		"backlog":              {with("backlog_max: 10000001", "", ""), "backlog_max 10000001"},
		"linger alone":         {with("linger: 1ms", "", ""), "only to call: batch"},
		"batch_max alone":      {with("batch_max: 5", "", ""), "only to call: batch"},
		"senders alone":        {with("senders: 5", "", ""), "only to call: batch"},
		"in flight of a batch": {with("call: batch\nin_flight_max: 5", "", ""), "in_flight_max does not apply"},
		"batch":                {with("call: batch\nbatch_max: 501", "", ""), "batch_max 501"},
		"clients":              {with("clients: 1025", "", ""), "clients 1025"},
		"clients without SDK":  {with("call: unary\nclients: 2", "", ""), "only to call: sdk"},
		"senders":              {with("call: batch\nsenders: 65", "", ""), "senders 65"},
		"linger":               {with("call: batch\nlinger: 2s", "", ""), "linger 2s"},
		"batch of a MiB":       {with("call: batch\nresult_bytes: 65536", "", ""), "lower batch_max"},
		"fault without lab":    {plain + "faults: [{kind: slow_disk, at: 1s, for: 1s, delay: 1s}]\n", "require a lab"},
		"store":                {plain + "lab: {store: paper}\n", `store "paper"`},
		"replicas":             {plain + "lab: {store: postgresql, replicas: 9}\n", "replicas 9"},
		"embedded replicas":    {plain + "lab: {replicas: 2}\n", "only one replica"},
		"fault kind":           {plain + lab + "faults: [{kind: rain, at: 1s, for: 1s}]\n", `fault 1: kind "rain"`},
		"fault that lasts 0":   {plain + lab + "faults: [{kind: kill_replica, at: 1s}]\n", "for must be above 0"},
		"fault before":         {plain + lab + "faults: [{kind: kill_replica, at: -1s, for: 1s}]\n", "at must be"},
		"fault at the end":     {plain + lab + "faults: [{kind: kill_replica, at: 9s, for: 1s}]\n", "ends at 10s"},
		"slow disk, no delay":  {plain + lab + "faults: [{kind: slow_disk, at: 1s, for: 1s}]\n", "requires a delay"},
		"delay of a kill":      {plain + lab + "faults: [{kind: kill_replica, at: 1s, for: 1s, delay: 1s}]\n", "requires a delay"},
		"delay negative":       {plain + lab + "faults: [{kind: kill_replica, at: 1s, for: 1s, delay: -1s}]\n", "requires a delay"},
		"replica":              {plain + lab + "faults: [{kind: kill_replica, at: 1s, for: 1s, replica: 2}]\n", "replica 2"},
		"no database":          {plain + "lab: {}\nfaults: [{kind: restart_database, at: 1s, for: 1s}]\n", "requires store: postgresql"},
		"threshold's stage":    {plain + "thresholds: ['warm: errors < 1%']\n", `unknown stage "warm"`},
		"threshold's stream":   {plain + "thresholds: ['/x: errors < 1%']\n", `unknown stream "x"`},
		"recovery of nothing":  {plain + "thresholds: ['recovery < 1s']\n", "requires a fault"},
		"threshold's line":     {plain + "thresholds:\n  - errors < 1%\n  - nonsense\n", "line 8: threshold"},
		"threshold no text":    {plain + "thresholds: [[1]]\n", "line 6: a threshold must be a string"},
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
				t.Error("a scenario that was refused")
			}
		})
	}
}

func TestSharedParsers(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for text, lag := range map[string]time.Duration{"1d": day, "1w": 7 * day} {
		s := read(t, with("call: SDK\nresult_bytes: 1.5KiB\nduplicates: {share: '0.25', lag: "+text+"}", `rate: "20"`,
			"lab: {store: Embedded}\nfaults: [{kind: kill-replica, at: 1s, for: 1s}]\nthresholds: ['recovery < 1min']\n"))
		stream := s.Streams[0]
		if stream.Duplicates != (scenario.Duplicates{Share: 0.25, Lag: lag}) || stream.Call != scenario.CallSDK || *stream.ResultBytes != 1536 ||
			s.Stages[0].Rate != 20 || s.Faults[0].Kind != scenario.FaultKillReplica || s.Thresholds[0].Value != 60 {
			t.Errorf("lag %s: %+v", text, s)
		}
	}
}

func TestCounts(t *testing.T) {
	t.Parallel()
	s := read(t, plain)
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

// TestAllAtOnce: whoever repairs a scenario sees all of its faults.
func TestAllAtOnce(t *testing.T) {
	t.Parallel()
	_, err := scenario.Read(strings.NewReader(with("call: shout\nlease: 1ms\nshare: -1", "rate: -5", "knee: {p99: 5h}\n")))
	for _, want := range []string{`call "shout"`, "lease 1ms", "share -1", "rate -5", "p99 5h"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestRamp(t *testing.T) {
	t.Parallel()
	r := scenario.Ramp{From: 100, To: 1600, Steps: 5}
	for i, want := range []float64{100, 200, 400, 800, 1600} {
		if got := r.Rates()[i]; math.Abs(got-want) > 1e-6 {
			t.Errorf("step %d: %v, want %v", i, got, want)
		}
	}
	s := read(t, with("", "ramp: {from: 1, to: 2, steps: 7}}\n  - {name: b, for: 3s, of_knee: 1", ""))
	if got, want := s.SlowestPass(), time.Duration(7+1+s.Stages[0].Ramp.Refines())*10*time.Second+3*time.Second; got != want {
		t.Errorf("SlowestPass %v", got)
	}
}

// TestJSON: a report has its scenario whole.
func TestJSON(t *testing.T) {
	t.Parallel()
	s := read(t, with("call: batch\nduplicates: {share: 0.5}\nresult_bytes: 0", "",
		"lab: {}\nfaults: [{kind: slow_disk, at: 1s, for: 2s, delay: 30ms}]\nthresholds: ['steady/orders: achieved >= 98%', 'recovery < 5s']\n"))
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	var again scenario.Scenario
	if err := json.Unmarshal(text, &again); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(*s, again) {
		t.Errorf("wrote %+v\nread  %+v", *s, again)
	}
	if err := again.Validate(); err != nil {
		t.Error(err)
	}
}

// TestFiles reads every scenario that comes with the project.
func TestFiles(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../scenarios/*.yaml")
	if err != nil || len(files) < 10 {
		t.Fatalf("%d scenarios, %v", len(files), err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			s := read(t, string(text))
			switch {
			case s.Name+".yaml" != filepath.Base(file):
				t.Errorf("it is named %q", s.Name)
			case s.Description == "" || len(s.Thresholds) == 0:
				t.Error("it says not what it is for, or nothing must hold")
			case s.Name != "soak" && s.SlowestPass() > 2*time.Minute:
				t.Errorf("it takes %v", s.SlowestPass())
			}
		})
	}
}

// FuzzRead: whatever is read, Read does not panic, and what it lets pass passes
// again.
func FuzzRead(f *testing.F) {
	f.Add(plain)
	f.Add(with("call: batch\nduplicates: {share: 0.5}", "", "lab: {}\nthresholds: ['errors < 1%']\n"))
	f.Add("streams: [{}]\nstages: [{ramp: {}}]\nfaults: [{}]\nlab: {}")
	f.Add("name: &a [*a]")
	f.Fuzz(func(t *testing.T, text string) {
		s, err := scenario.Read(strings.NewReader(text))
		if err != nil {
			return
		}
		if err := s.Validate(); err != nil {
			t.Errorf("%q passed once: %v", text, err)
		}
		for i := range s.Stages {
			if r := s.Stages[i].Ramp; r != nil && (r.Rates()[0] <= 0 || len(r.Rates()) != r.Steps) {
				t.Errorf("ramp %+v", r)
			}
		}
	})
}
