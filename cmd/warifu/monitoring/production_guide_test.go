package monitoring

import (
	"os"
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/promtest"
	"github.com/warifu/warifu/internal/testbinary"
)

func TestProductionGuideScrapeConfigAlertsOnAStoppedServer(t *testing.T) {
	testbinary.Track(t)
	t.Parallel()
	s := newPostgresInstallation(t)
	v := s.serve()
	read := func(name string) string { return string(must[[]byte](t)(os.ReadFile(repository + "/" + name))) }
	_, config, _ := strings.Cut(read("docs/operate/production.md"), "<!-- prometheus -->\n```yaml\n")
	config, _, _ = strings.Cut(config, "```")
	// The rules run 60 times faster than in production.
	s.write("warifu.rules.yaml", scaleRules(t, read("deploy/observability/prometheus/warifu.rules.yaml"), 60))
	s.write("prometheus.yml", "global: {scrape_interval: 1s, evaluation_interval: 1s}\n"+strings.Replace(config, "127.0.0.1:9464", v.metrics, 1))
	p := promtest.Start(t, s.dir)
	awaitSeries(t, p, "warifu_ready == 1")
	v.Stop()
	awaitSeries(t, p, firing("WarifuServerDown"))
}
