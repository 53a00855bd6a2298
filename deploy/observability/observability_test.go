package main

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/internal/testbinary"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

const repository = "../.."

func TestGeneratedFilesAreUpToDate(t *testing.T) {
	t.Parallel()
	all, err := files()
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range all {
		got, err := os.ReadFile(filepath.FromSlash(name))
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s is not current (%v): run `make observability`", name, err)
		}
	}
}

// expression is a PromQL expression and the panel or rule that contains it.
type expression struct{ where, text string }

// expressions returns every expression of the dashboard and the rules, with typical values
// in place of the dashboard's variables.
func expressions() (all []expression) {
	variables := strings.NewReplacer("$__rate_interval", "5m", "$instance", ".*")
	for _, s := range sections() {
		for _, p := range s.panels {
			for _, q := range p.queries {
				all = append(all, expression{s.title + "/" + p.title, variables.Replace(q.expr)})
			}
		}
	}
	for _, r := range recordings() {
		all = append(all, expression{r.name, r.expr})
	}
	for _, a := range alerts() {
		all = append(all, expression{a.name, a.expr})
	}
	return all
}

func TestExpressionsUseOnlyMetricsAndLabelsThatExist(t *testing.T) {
	t.Parallel()
	known := scrapeMetricLabels(t)
	known["up"] = map[string]bool{}
	for _, r := range recordings() {
		known[r.name] = map[string]bool{}
	}
	p := parser.NewParser(parser.Options{})
	for _, e := range expressions() {
		tree, err := p.ParseExpr(e.text)
		if err != nil {
			t.Errorf("%s: %v\n%s", e.where, err, e.text)
			continue
		}
		parser.Inspect(tree, func(n parser.Node, path []parser.Node) error {
			v, ok := n.(*parser.VectorSelector)
			if !ok {
				return nil
			}
			hasLabel, ok := known[v.Name]
			if !ok {
				t.Errorf("%s: the server exports no metric %s", e.where, v.Name)
				return nil
			}
			for _, m := range v.LabelMatchers {
				if m.Name != labels.MetricName && m.Name != "instance" && !hasLabel[m.Name] {
					t.Errorf("%s: %s has no label %s", e.where, v.Name, m.Name)
				}
			}
			for _, outer := range path {
				agg, ok := outer.(*parser.AggregateExpr)
				if !ok {
					continue
				}
				for _, label := range agg.Grouping {
					if !slices.Contains([]string{"instance", "job", "namespace"}, label) && !hasLabel[label] { // Prometheus adds these
						t.Errorf("%s: %s is grouped by %s, which is not one of its labels", e.where, v.Name, label)
					}
				}
			}
			return nil
		})
	}
}

// scrapeMetricLabels sends two claims to a dev server and returns the label names of each metric.
func scrapeMetricLabels(t *testing.T) map[string]map[string]bool {
	t.Helper()
	server := subprocess.MustStartDev(t, subprocess.DevCommand(testbinary.Path(t), t.TempDir(), "--backup-dir", t.TempDir()))
	for _, attempt := range []string{"d30d9153-e20b-4416-9b17-a6c7a32733d1", "d30d9153-e20b-4416-9b17-a6c7a32733d2"} {
		post(t, server.URL+"/warifu.v1.ClaimService/Claim", server.Key, `{"consumer":"demo","eventId":"e","attemptId":"`+attempt+`","lease":"300s"}`)
	}
	var families map[string]*dto.MetricFamily
	poll.Eventually(t, "the claims in doubt are counted", func() bool {
		families = metricsAt(t, server.URL)
		return families["warifu_in_doubt_claims"] != nil
	})
	known := map[string]map[string]bool{}
	for name, f := range families {
		hasLabel := map[string]bool{}
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				hasLabel[l.GetName()] = true
			}
		}
		if f.GetType() == dto.MetricType_HISTOGRAM {
			hasLabel["le"] = true
			known[name+"_bucket"], known[name+"_sum"], known[name+"_count"] = hasLabel, hasLabel, hasLabel
			continue
		}
		known[name] = hasLabel
	}
	if len(known) < 100 {
		t.Fatalf("the server exports %d metrics, want at least 100", len(known))
	}
	return known
}

func metricsAt(t *testing.T, url string) map[string]*dto.MetricFamily {
	t.Helper()
	res, err := http.Get(url + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	text := expfmt.NewTextParser(model.UTF8Validation)
	families, err := text.TextToMetricFamilies(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return families
}

func post(t *testing.T, url, key, body string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Authorization", "Bearer "+key)
	res, err := http.DefaultClient.Do(req)
	if err != nil || res.StatusCode != http.StatusOK {
		t.Fatalf("POST: response %v, error %v; want status 200", res, err)
	}
	if err := res.Body.Close(); err != nil {
		t.Fatal(err)
	}
}

// Each alert's runbook mentions the alert. A runbook without an alert has a paragraph that
// starts with "No alert". The index links to every runbook.
func TestAlertsAndRunbooksReferToEachOther(t *testing.T) {
	t.Parallel()
	used := map[string]bool{}
	for _, a := range alerts() {
		used[a.runbook+".md"] = true
		text, err := os.ReadFile(filepath.Join(repository, "docs", "runbooks", a.runbook+".md"))
		if err != nil || !strings.Contains(string(text), a.name) {
			t.Errorf("%s: docs/runbooks/%s.md does not mention this alert (read error: %v)", a.name, a.runbook, err)
		}
		if a.summary == "" || a.description == "" || a.severity != page && a.severity != ticket {
			t.Errorf("%s: want a summary, a description, and the severity page or ticket", a.name)
		}
	}
	pages, err := filepath.Glob(filepath.Join(repository, "docs", "runbooks", "*.md"))
	if err != nil || len(pages) == 0 {
		t.Fatalf("runbooks = %q, error %v; want at least one", pages, err)
	}
	index, err := os.ReadFile(filepath.Join(repository, "docs", "runbooks", "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range pages {
		name := filepath.Base(p)
		if name == "README.md" {
			continue
		}
		text, err := os.ReadFile(p)
		if err != nil {
			t.Fatal(err)
		}
		if used[name] == strings.Contains(string(text), "\n\nNo alert") {
			t.Errorf("%s: linked from an alert = %v; want a 'No alert' paragraph if and only if it is not", name, used[name])
		}
		if !strings.Contains(string(index), "]("+name+")") {
			t.Errorf("docs/runbooks/README.md does not link to %s", name)
		}
	}
}

func TestDashboardHasEveryPanelOnceWithAQuery(t *testing.T) {
	t.Parallel()
	text, err := dashboardJSON()
	if err != nil {
		t.Fatal(err)
	}
	var board struct {
		UID    string `json:"uid"`
		Panels []struct {
			Title   string
			Type    string
			Targets []struct{ Expr, RefID string }
			GridPos struct{ X, Y, W, H int }
		}
	}
	if err := json.Unmarshal(text, &board); err != nil {
		t.Fatal(err)
	}
	titles := map[string]bool{}
	want := 0
	for _, s := range sections() {
		want += 1 + len(s.panels)
	}
	for _, p := range board.Panels {
		if titles[p.Title] || p.Type != "row" && len(p.Targets) == 0 || p.GridPos.W == 0 {
			t.Errorf("panel = %+v, want a unique title, a width and (except for a row) a query", p)
		}
		titles[p.Title] = true
	}
	if board.UID != "warifu" || len(board.Panels) != want {
		t.Errorf("dashboard %q has %d panels, want warifu with %d", board.UID, len(board.Panels), want)
	}
}

func TestRulesPassPromtoolChecksAndUnitTests(t *testing.T) {
	t.Parallel()
	tool := os.Getenv("PROMTOOL")
	if tool == "" {
		t.Fatal("PROMTOOL is not set: run `make observability-check`, which fetches promtool")
	}
	for _, args := range [][]string{{"check", "rules", "prometheus/warifu.rules.yaml"}, {"test", "rules", "prometheus/warifu.rules.test.yaml", "prometheus/backups.rules.test.yaml", "prometheus/outages.rules.test.yaml", "prometheus/doubt.rules.test.yaml"}} {
		if out, err := exec.CommandContext(t.Context(), tool, args...).CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
		}
	}
}
