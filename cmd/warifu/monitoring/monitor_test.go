package monitoring

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/common/model"

	"github.com/warifu/warifu/internal/promtest"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

const rulesFile = repository + "/deploy/observability/prometheus/warifu.rules.yaml"

// speedUp divides every duration. At 30, Prometheus' default scrape interval of a minute takes 2 s.
func speedUp() int {
	if os.Getenv("WARIFU_SOAK") != "" {
		return 1
	}
	return 30
}

func scaled(d time.Duration) time.Duration { return d / time.Duration(speedUp()) }

var (
	durationInRule = regexp.MustCompile(`(\[|for: |offset )(\d+[smhd])\b`)
	secondsInRule  = regexp.MustCompile(`\d+ \* (60|3600)\b`)
)

// scaleRules divides the ranges, offsets, waits and numbers of seconds in a rule file.
func scaleRules(t *testing.T, rules string, factor int) string {
	t.Helper()
	if factor == 1 {
		return rules
	}
	rules = durationInRule.ReplaceAllStringFunc(rules, func(match string) string {
		parts := durationInRule.FindStringSubmatch(match)
		return parts[1] + (must[model.Duration](t)(model.ParseDuration(parts[2])) / model.Duration(factor)).String()
	})
	return secondsInRule.ReplaceAllString(rules, fmt.Sprintf("$0 / %d", factor))
}

func TestScaleRulesDividesDurationsButNotMetricNames(t *testing.T) {
	t.Parallel()
	got := scaleRules(t, "warifu:ratio_rate5m and f(a[6h], 24 * 3600) offset 1h < 10 * 60\nfor: 1m", 30)
	if want := "warifu:ratio_rate5m and f(a[12m], 24 * 3600 / 30) offset 2m < 10 * 60 / 30\nfor: 2s"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// monitor is a Prometheus with the shipped rules.
type monitor struct {
	*promtest.Prometheus
	t   *testing.T
	dir string
}

// startMonitor starts a Prometheus that discovers the servers, and has the others as static targets of one
// job each. No job is named after Warifu, because the rules must not depend on that.
func startMonitor(t *testing.T, discovered []*server, static ...*server) *monitor {
	t.Helper()
	m := &monitor{t: t, dir: t.TempDir()}
	config := fmt.Sprintf(`global: {scrape_interval: %v, evaluation_interval: %v}
rule_files: [rules.yml]
scrape_configs:
  - {job_name: discovered, file_sd_configs: [{files: [targets.json]}]}
`, model.Duration(scaled(time.Minute)), model.Duration(scaled(30*time.Second)))
	for i, v := range static {
		config += fmt.Sprintf("  - {job_name: static-%d, static_configs: [{targets: [%q]}]}\n", i, v.metrics)
	}
	m.write("prometheus.yml", config)
	m.write("rules.yml", "groups: []")
	m.setTargets(discovered...)
	m.Prometheus = promtest.Start(t, m.dir, "--query.lookback-delta="+model.Duration(scaled(5*time.Minute)).String())
	// Prometheus takes five seconds to find its targets, which no factor shortens. This metric shows
	// that a scrape has reached the store.
	m.await(fmt.Sprintf("count(warifu_store_clock_behind) == %d", len(discovered)+len(static)))
	m.write("rules.yml", scaleRules(t, string(must[[]byte](t)(os.ReadFile(rulesFile))), speedUp()))
	m.MustSignal(t, syscall.SIGHUP)
	m.MustAwait(t, "to load the rules", func() bool { return strings.Count(m.Output(), "Completed loading of configuration") == 2 })
	return m
}

func (m *monitor) write(name, text string) {
	m.t.Helper()
	path := filepath.Join(m.dir, name)
	noError(m.t, os.WriteFile(path+".new", []byte(text), 0o600))
	noError(m.t, os.Rename(path+".new", path))
}

// setTargets replaces the discovered targets.
func (m *monitor) setTargets(servers ...*server) {
	m.t.Helper()
	targets := []string{}
	for _, v := range servers {
		targets = append(targets, v.metrics)
	}
	m.write("targets.json", string(must[[]byte](m.t)(json.Marshal([]map[string]any{{"targets": targets}}))))
}

func (m *monitor) await(expr string) {
	m.t.Helper()
	awaitSeries(m.t, m.Prometheus, expr)
}

// awaitSeries waits until an expression selects a series. Its limit allows for the longest range of
// a paging alert.
func awaitSeries(t *testing.T, p *promtest.Prometheus, expr string) {
	t.Helper()
	deadline := time.Now().Add(scaled(35*time.Minute) + poll.Timeout)
	for len(p.Query(expr)) == 0 {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for a series that matches %s", expr)
		}
		noError(t, backoff.Sleep(t.Context(), 500*time.Millisecond))
	}
}

func firing(alert string) string {
	return fmt.Sprintf(`ALERTS{alertname=%q,alertstate="firing"}`, alert)
}

// checkFireAndClear checks that the alerts are silent before a fault, fire after it, and clear
// after the repair.
func (m *monitor) checkFireAndClear(alerts []string, fault, repair func()) {
	m.t.Helper()
	for _, alert := range alerts {
		if m.Firing(alert) {
			m.t.Fatalf("%s fires before the fault", alert)
		}
	}
	fault()
	for _, alert := range alerts {
		m.await("last_over_time(" + firing(alert) + "[1h])") // a short alert may have ended during the previous wait
	}
	repair()
	for _, alert := range alerts {
		m.await("absent(" + firing(alert) + ") and on () count(warifu_ready)")
	}
}
