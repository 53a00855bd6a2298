package conformance

import (
	"path/filepath"
	"testing"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// clientsEnv names a folder of other broker clients, such as "oldest", for every TypeScript worker of a run.
const clientsEnv = "WARIFU_TEST_CLIENTS"

// workerWithClients returns the command of a TypeScript worker that loads other versions of the clients.
func workerWithClients() []string {
	dir := filepath.Join(repository, "sdk/typescript/test/consumer")
	return []string{"node", "--import", filepath.Join(dir, "clients/register.mjs"), filepath.Join(dir, "worker.mjs")}
}

// The TypeScript worker must get through a purge, a recreated queue and a dead-letter replay.
func TestTypeScriptWorkerRunsOnTheOldestClients(t *testing.T) {
	t.Parallel()
	for _, c := range []target{
		{adapter: "kafka", typescript: true},
		{adapter: "rabbitmq", variant: "quorum", typescript: true},
	} {
		t.Run(c.adapter, func(t *testing.T) {
			t.Parallel()
			s := newScenario(t, c, queueOptions{})
			s.clients = "oldest"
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
