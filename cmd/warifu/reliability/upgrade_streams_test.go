package reliability_test

import (
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/poll"
)

func startWithMetrics(h *host) *process {
	h.set("metrics_listen", "127.0.0.1:0")
	return h.start()
}

// A stream is a long-lived connection that carries many calls. Go clients before 0.2.0 open streams with an
// older kind of HTTP upgrade, which only the shipped HAProxy and nginx configurations forward. Behind the
// other balancers, they must still handle their events over plain HTTP.
func TestUpgradeKeepsTheStreamsOfReleasedClients(t *testing.T) {
	t.Parallel()
	forEachVersion(t, []string{schema7Commit, release010, latestRelease}, func(t *testing.T, old *version) { //nolint:thelper // a subtest
		command := []string{buildTestdata(t, "traffic", old)}
		routes := map[string]bool{"direct": true} // whether the client gets streams
		if old.commit != schema7Commit {          // it predates streams through balancers
			webSockets := old.commit != release010
			routes = map[string]bool{"direct": true, "haproxy": true, "nginx": true, "traefik": webSockets, "caddy": webSockets}
		}
		for route, streams := range routes {
			t.Run(route, func(t *testing.T) {
				t.Parallel()
				h := newHost(t)
				server := startWithMetrics(h)
				var traffic *sdkTraffic
				if start := balancers[route]; start != nil {
					traffic = start(t, []string{strings.TrimPrefix(server.url, "http://")}).startTraffic(command, h.key, "default")
				} else {
					traffic = startTraffic(t, command, server.url, h.key, "default")
				}
				traffic.await(600)
				poll.Eventually(t, "the clients use the expected transport", func() bool { return sumMetric(streamsOpen, server) > 0 == streams })
				traffic.finish()
			})
		}
	})
}

func TestUpgradedClientsUseHTTPWithAServerThatLacksWebSockets(t *testing.T) {
	old := mustBuild(t, release010)
	commands := trafficCommands(t)
	t.Parallel()
	for _, sdk := range currentSDKs {
		t.Run(sdk, func(t *testing.T) {
			t.Parallel()
			h := newHost(t)
			h.program = old.program
			proxy := startCountingProxy(t, h.start(), 0) // 0: it refuses no upgrade
			traffic := startTraffic(t, commands[sdk], "http://"+proxy.address, h.key, "default")
			traffic.await(600)
			traffic.finish()
			if upgrades, warnings := proxy.upgrades.Load(), traffic.warnings.Load(); upgrades+warnings > 0 {
				t.Errorf("%d stream upgrades and %d warnings, want none", upgrades, warnings)
			}
		})
	}
}
