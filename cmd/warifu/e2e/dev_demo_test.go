package e2e

import (
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// startDemo starts `warifu dev --demo`, points f's commands at it and waits until the scenarios
// have run under the given consumer names. It returns the event IDs in the startup message.
func (f *workDir) startDemo(inventory, payments string) (*process, []string) {
	f.t.Helper()
	p := f.startDev("--demo")
	f.setenv("WARIFU_URL="+p.url, "WARIFU_API_KEY_FILE="+f.path(teamKeyFile))
	var ids []string
	for _, m := range regexp.MustCompile(`(?m)^  (order-\d+)  `).FindAllStringSubmatch(p.Stdout(), -1) {
		ids = append(ids, m[1])
	}
	if len(ids) != 6 {
		f.t.Fatalf("the startup message names the events %q, want 6", ids)
	}
	// row is a pattern for the event's row in `claims list`: its state, and then its number of attempts.
	for _, want := range []struct{ consumer, id, row string }{
		{inventory, ids[0], `COMPLETED +2 `},
		{inventory, ids[1], `COMPLETED +1 `},
		{payments, ids[4], `IN_DOUBT`},
		{payments, ids[5], `COMPLETED`},
		{"inventroy", "order-", `COMPLETED`}, // the demo misspells a consumer on purpose
	} {
		poll.Eventually(f.t, want.consumer+" "+want.id+" "+want.row, func() bool {
			return regexp.MustCompile(want.row).MatchString(f.warifu("claims", "list", "--consumer", want.consumer, "--prefix", want.id).Stdout)
		})
	}
	return p, ids
}

func (p *process) stopCleanly() {
	p.t.Helper()
	p.MustSignal(p.t, syscall.SIGTERM)
	if code := p.wait(); code != exit.OK || strings.Contains(p.Stderr(), "demo traffic failed") {
		p.t.Fatalf("exit code %d after SIGTERM, want 0 and no failed demo traffic: %s", code, p.Stderr())
	}
}

func TestDevDemoPlaysItsScenariosAndCanRunAgain(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	server, ids := f.startDemo("inventory", "payments")
	if ids[0] != "order-4711" {
		t.Errorf("the first event = %s, want order-4711", ids[0])
	}
	// Each row is what the history of one demo event must show: a crashed worker, redeliveries, a reused ID,
	// an old event, an unknown outcome, and one that an operator resolved.
	for i, wants := range [][]string{
		{"attempt 1: lease expired", "worker inventory-1, key inventory-service", ", trace ", "2 deliveries: DUPLICATE"},
		{"3 deliveries: DUPLICATE"},
		{"1 delivery: MISMATCH"},
		{"1 delivery: TOO_OLD"},
		{"payments: IN_DOUBT"},
		{"operator action: complete", "by on-call"},
	} {
		for _, want := range wants {
			poll.Eventually(t, ids[i]+" shows "+want, func() bool { return strings.Contains(f.warifu("claims", "explain", ids[i]).Stdout, want) })
		}
	}
	server.stopCleanly()

	// A second run reuses the keys and consumers, and plays under new IDs.
	server, again := f.startDemo("inventory", "payments")
	if again[0] == ids[0] {
		t.Errorf("the second run reused the event ID %s", ids[0])
	}
	if keys := f.warifu("keys", "list").Stdout; strings.Count(keys, "inventory-service") != 1 {
		t.Errorf("keys after two runs:\n%s\nwant one inventory-service key", keys)
	}
	server.stopCleanly()
}

func TestDevDemoLeavesUserDataAlone(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	server := f.startDev()
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY_FILE="+f.path(teamKeyFile))
	// The user has records under one of the demo's names and has declared another.
	f.spawn("once", "--consumer", "inventory", "--event-id", "order-4711", "--", "true").Want(t, exit.OK, "", "")
	f.warifu("consumers", "put", "payments", "--note", "mine", "--reason", "test").Want(t, exit.OK, "", "")
	// A key file whose key the server does not know must be replaced.
	f.write("warifu-data/demo-on-call.key", strings.Replace(server.key, "wf_dev_", "wf_dev_x", 1))
	state := func() string {
		return f.warifu("claims", "list", "--consumer", "inventory").Stdout + f.warifu("claims", "list", "--consumer", "payments").Stdout +
			f.warifu("consumers", "list", "--prefix", "inventory").Stdout + f.warifu("consumers", "list", "--prefix", "payments").Stdout
	}
	before := state()
	server.stopCleanly()

	server, _ = f.startDemo("demo-inventory", "demo-payments")
	if after := state(); after != before || !strings.Contains(before, "order-4711") || !strings.Contains(before, "payments") {
		t.Errorf("user data before the demo:\n%s\nafter:\n%s\nwant it present and unchanged", before, after)
	}
	server.stopCleanly()
}

func TestDevDemoRejectsTLS(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	f.spawn("dev", "--demo", "--listen", "127.0.0.1:0", "--tls-cert-file", "cert.pem", "--tls-key-file", "key.pem").Want(t, exit.Usage, "", "--demo")
}
