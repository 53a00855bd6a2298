package monitoring

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/internal/promtest"
	"github.com/warifu/warifu/internal/testbinary"
	warifu "github.com/warifu/warifu/sdk/go"
)

// startRoundRobinBalancer sends each request to the next server. It returns its own address.
func startRoundRobinBalancer(t *testing.T, servers ...*server) string {
	t.Helper()
	var next atomic.Int64
	balancer := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host = "http", servers[int(next.Add(1))%len(servers)].api
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	})
	t.Cleanup(balancer.Close)
	return balancer.Listener.Addr().String()
}

// followTeamGuide starts a Prometheus with the scrape job and the rules of the guide.
func followTeamGuide(s *installation, address string) *promtest.Prometheus {
	t := s.t
	guide := string(must[[]byte](t)(os.ReadFile(repository + "/docs/operate/team-alerts.md")))
	blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(guide, -1)
	if len(blocks) < 2 {
		t.Fatalf("the guide has %d YAML blocks, want at least 2", len(blocks))
	}
	s.write("warifu-read.key", s.createKey("read")+"\n")
	s.write("team.rules.yml", scaleRules(t, blocks[1][1], 60))
	local := strings.NewReplacer("warifu.example.com", address, "https", "http", "30s", "1s")
	s.write("prometheus.yml", "global: {evaluation_interval: 1s}\n"+local.Replace(blocks[0][1]))
	return promtest.Start(t, s.dir)
}

// A team scrapes its tenant's metrics from any server. Counters must not go backwards across
// servers or restarts, and a database outage must not look like zero claims in doubt.
func TestTeamMetricsAreConsistentThroughALoadBalancer(t *testing.T) {
	testbinary.Track(t)
	t.Parallel()
	s := newPostgresInstallation(t)
	a := s.serve()
	s.cliWithReason("consumers", "put", "payments", "--tenant", "shop", "--on-lease-loss", "HOLD")
	b := s.serve()
	p := followTeamGuide(s, startRoundRobinBalancer(t, a, b))
	const granted = `warifu_consumer_claims_total{tenant="shop",consumer="payments",decision="granted"}`
	awaitSeries(t, p, granted+" == 0")

	events := 0
	deliver := func() {
		for _, client := range []*warifu.Client{a.client(), b.client(), a.client()} {
			events++
			noError(t, processEvent(t.Context(), client, "payments", strconv.Itoa(events)))
		}
		awaitSeries(t, p, fmt.Sprint(granted, " == ", events))
	}
	// Each round delivers 3 events, with a restart between the two rounds.
	deliver()
	a.Stop()
	a.start()
	deliver()
	awaitSeries(t, p, "count_over_time(("+granted+" == 6)[1h:1s]) > 3") // both servers have been scraped since
	if resets := p.Query("resets(" + granted + "[1h])"); resets[0] != 0 {
		t.Errorf("the counter went backwards %v times, want 0", resets)
	}
	if p.Firing("ClaimsInDoubt") {
		t.Error("the alert fires without a claim in doubt")
	}

	// Under HOLD, the expired lease leaves this claim in doubt, which fires the guide's alert.
	abandoned := warifu.Event{Consumer: "payments", ID: "abandoned"}
	must[warifu.Claim](t)(b.client().Claim(t.Context(), abandoned, warifu.WithLease(time.Second)))
	awaitSeries(t, p, firing("ClaimsInDoubt"))
	awaitSeries(t, p, `min_over_time(warifu_consumer_in_doubt{consumer="payments"}[3s]) == 1`)

	noError(t, s.database.Stop())
	awaitSeries(t, p, firing("WarifuMetricsMissing"))
	if len(p.Query("resets(warifu_consumer_in_doubt[10s]) > 0 or warifu_consumer_in_doubt == 0")) > 0 {
		t.Error("the outage shows as no claims in doubt")
	}
	if !p.Firing("ClaimsInDoubt") {
		t.Error("the outage cleared the alert")
	}
}
