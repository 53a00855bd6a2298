package e2e

import (
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// After a restart the server has the counters and the monthly usage, and counts the live lease.
// A consumer's row is "name records leases in-doubt".
func TestUsageSurvivesRestart(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	p := f.startDev()
	shows := func(lines ...string) func() bool {
		return func() bool {
			got := f.warifu("usage", "--url", p.url, "--api-key-file", f.path(teamKeyFile))
			got.Want(t, exit.OK, "RESOURCE", "")
			text := strings.Join(strings.Fields(got.Stdout), " ")
			return !slices.ContainsFunc(lines, func(line string) bool { return !strings.Contains(text, line) })
		}
	}
	// An audit recounts the stored records. A claim close to its cutoff can be miscounted until the next,
	// five minutes later. "2" is the first digit of the audit's timestamp.
	poll.Eventually(t, "the first audit", shows("counted at 2"))
	first := claimRequest("inventory", "first", 2)
	first["lease"] = "300s" // the default could expire between two counts of the leases
	p.call("Claim", first)
	poll.Eventually(t, "the claim is counted", shows("inventory 1 1 0"))
	p.completeOne() // a second record, without a lease
	p.MustSignal(t, syscall.SIGTERM)
	if code := p.wait(); code != exit.OK {
		t.Fatalf("exit code after SIGTERM = %d, want 0", code)
	}
	p = f.startDev()
	if !shows("live_leases 1 ", "keys 2 ", "inventory 2 1 0")() {
		t.Errorf("usage after the restart = %+v, want 2 records and 1 live lease", f.warifu("usage", "--url", p.url, "--api-key-file", f.path(teamKeyFile)))
	}

	monthly := []string{"tenants", "usage", "--url", p.url, "--api-key-file", f.path(operatorKeyFile)}
	// The columns are: name, deleted, claims, granted, duplicates, over quota, failed and peak storage.
	if got := f.warifu(monthly...); !regexp.MustCompile(`dev +no +2 +2 +0 +0 +0 +[1-9]`).MatchString(got.Stdout) {
		t.Errorf("monthly usage = %+v, want the 2 claims of the tenant dev", got)
	}
	f.warifu(append(monthly, "--month", "March")...).Want(t, exit.Usage, "", "month")
}
