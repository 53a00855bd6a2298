package conformance

import (
	"path/filepath"
	"testing"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// clientsEnv selects "oldest" or "newest" broker clients for every TypeScript worker of a run.
const clientsEnv = "WARIFU_TEST_CLIENTS"

// workerWithClients returns the command of a TypeScript worker that loads other versions of the clients.
func workerWithClients(versions string) []string {
	node, dir := "node", filepath.Join(repository, "sdk/typescript/test/consumer")
	if versions == "newest" {
		node = filepath.Join(tools, "brokers/node22/bin/node")
	}
	return []string{node, "--import", filepath.Join(dir, "clients/register.mjs"), filepath.Join(dir, "worker.mjs")}
}

// The TypeScript worker must get through a purge, a recreated queue and a dead-letter replay.
func TestTypeScriptWorkerRunsOnTheOldestAndNewestClients(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		target
		versions string
	}{
		{target{adapter: "kafka", typescript: true}, "oldest"},
		{target{adapter: "kafka", typescript: true}, "newest"},
		{target{adapter: "rabbitmq", variant: "quorum", typescript: true}, "oldest"},
	} {
		t.Run(c.adapter+"-"+c.versions, func(t *testing.T) {
			t.Parallel()
			s := newScenario(t, c.target, queueOptions{})
			s.clients = c.versions
			purgeAndRecreateQueues(s) // checks that each event has one effect
			clear(s.bad)
			s.stopWorker(s.lastWorker())
			// Publish two events to the dead-letter queue, and replay them.
			s.topic = s.dead.Name
			s.sendDistinct(2, 0)
			s.wantReplay(consumer.ReplayOptions{}, "replayed=2,")
		})
	}
}
