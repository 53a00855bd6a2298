package conformance

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"github.com/warifu/warifu/sdk/go/outbox"
)

// The relay publishes an outbox table's events, and reads its broker and database URLs from files.
// It starts with a broker user that no longer exists. publish waits until the relay has sent a new event.
func TestRelayProgramReloadsRotatedCredentials(t *testing.T) {
	t.Parallel()
	dir, box := t.TempDir(), newOutbox(t)
	broker := natsProgram(dir, freePort(), "--user", "relay", "--pass", "test")
	t.Cleanup(broker.kill)
	check(t, broker.start())
	js := must(connectNATS(withUser(broker.url, "relay")))(t)
	defer js.Conn().Close()
	must(js.CreateStream(t.Context(), natsjs.StreamConfig{Name: "orders"}))(t)
	write := func(name, text string) string {
		file := filepath.Join(dir, name)
		check(t, os.WriteFile(file+".new", []byte(text), 0o600))
		check(t, os.Rename(file+".new", file))
		return file
	}
	database := box.pool.Config().ConnString()
	p := box.startRelayProgram(t, "", "--metrics-listen", "127.0.0.1:"+freePort(),
		"--broker-file", write("broker", withUser(broker.url, "retired")), "--database-file", write("database", database))
	// Each reload of a valid file, and each SIGHUP, logs "relay started" again.
	await := func(line string, times int) {
		t.Helper()
		p.MustAwait(t, line, func() bool { return strings.Count(p.Output(), line) >= times })
	}
	publish := func() {
		t.Helper()
		box.write(t, outbox.Event{Topic: "orders"})
		box.awaitPublished(t, p)
	}
	await("relay started", 1)
	write("broker", withUser(broker.url, "relay")) // start 2
	publish()

	// The database does not know this user yet, which at startup would end the relay.
	write("database", database+"&user=nobody")
	await("relay started", 3)
	write("database", "not a URL")
	await("the new credentials are unusable", 1)
	write("database", database) // start 4
	publish()

	p.MustSignal(t, syscall.SIGHUP)
	await("relay started", 5)
	publish()
	p.MustSignal(t, syscall.SIGTERM)
	wantExit(t, p, 0)
}
