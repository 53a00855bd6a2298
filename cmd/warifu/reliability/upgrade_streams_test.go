package reliability_test

import (
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/shared/poll"
)

func startWithMetrics(h *host) *process {
	h.set("metrics_listen", "127.0.0.1:0")
	return h.start()
}

// A stream is a long-lived connection that carries many calls.
func TestUpgradeKeepsTheStreamsOfReleasedClients(t *testing.T) {
	t.Parallel()
	command := []string{buildTestdata(t, "traffic", mustBuild(t, latestRelease))}
	for _, route := range []string{"direct", "haproxy", "nginx", "traefik", "caddy"} {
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
			poll.Eventually(t, "the clients use streams", func() bool { return sumMetric(streamsOpen, server) > 0 })
			traffic.finish()
		})
	}
}
