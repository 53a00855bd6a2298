package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

func numberedItems(n int, format string) string {
	items := make([]string, n)
	for i := range items {
		items[i] = fmt.Sprintf(format, i)
	}
	return "[" + strings.Join(items, ", ") + "]"
}

func TestApplyRefusesBeforeItChangesAnything(t *testing.T) {
	t.Parallel()
	fixture := newApplyFixture(t)
	before := fixture.warifu("export").Stdout
	// Each row has invalid settings for a second tenant, so even the valid first tenant must not be created.
	// A consumer can have 16 aliases and a tenant 1,000 keys. The two policies in the third row conflict.
	for settings, want := range map[string]struct {
		code       int
		failedStep string
	}{
		"consumers: [{name: order events, aliases: [orders]}]":                    {exit.Usage, "consumer new/order events: "},
		"consumers: [{name: c, redelivery_window: 4h, retention: 1h}]":            {exit.Usage, "consumer new/c: "},
		"consumers: [{name: c, on_lease_loss: HOLD, on_unavailable: FAIL_OPEN}]":  {exit.Usage, "consumer new/c: "},
		"consumers: [{name: c, aliases: [a b]}]":                                  {exit.Usage, "consumer new/c: "},
		"consumers: [{name: c, aliases: " + numberedItems(17, "a%d") + "}]":       {exit.Precondition, "consumer new/c: "},
		"keys: " + numberedItems(1001, "{name: k%d, scopes: [claim]}"):            {exit.Precondition, "key new/k1000: "},
		"webhook: {url: 'ftp://127.0.0.1/'}":                                      {exit.Usage, "webhook new: "},
		"note: " + strings.Repeat("x", 5000) + ", consumers: [{name: not-shown}]": {exit.Usage, "tenant new: "},
	} {
		file := "tenants: [{name: first}, {name: new, " + settings + "}]"
		for _, mode := range []string{"--dry-run", "--yes"} {
			got := fixture.apply(file, mode, "--keys", fixture.path("keys"))
			got.Want(t, want.code, "", want.failedStep)
			if strings.Contains(got.Stderr, "not_found") {
				t.Errorf("stderr shows a not_found error that only follows from the first error: %s", got.Stderr)
			}
		}
	}
	if after := fixture.warifu("export").Stdout; before == "" || after != before {
		t.Errorf("export before:\n%s\nafter:\n%s\nwant it unchanged", before, after)
	}
}

func TestApplyAcceptsAChangeThatNeedsAnEarlierOne(t *testing.T) {
	t.Parallel()
	s := newApplyFixture(t)
	// The 3 changes create the tenant, the consumer and its alias (a second name).
	s.apply("tenants: [{name: new, consumers: [{name: a, aliases: [moved]}]}]").Want(t, exit.OK, "applied 3 changes", "")
	// Consumer b can take the alias only after the same run has removed it from a. With creating b, that is 3 changes.
	s.apply("tenants: [{name: new, consumers: [{name: a, aliases: []}, {name: b, aliases: [moved]}]}]", "--prune", "--yes").
		Want(t, exit.OK, "applied 3 changes", "")
}

func TestApplyWaitsForTheTenantsRateLimit(t *testing.T) {
	t.Parallel()
	s := newApplyFixture(t)
	s.applyAndSaveKeys("tenants: [{name: slow, quotas: {requests_per_second: 5}, keys: [{name: boss, scopes: ['admin:tenant']}]}]")
	// The 20 changes, sent with the tenant's own key, exceed its 5 requests a second.
	s.apply("consumers: "+numberedItems(20, "{name: c%d}"), "--api-key-file", s.created["boss"].File).Want(t, exit.OK, "applied 20 changes", "")
}

func TestApplyChecksAFileAboveTheUsualRequestLimit(t *testing.T) {
	// The file has about 2 MB. It creates 1 tenant and 2,000 consumers.
	t.Parallel()
	consumers := numberedItems(2000, "{name: c%d, note: "+strings.Repeat("x", 1000)+"}")
	newApplyFixture(t).apply("tenants: [{name: new, consumers: "+consumers+"}]", "--dry-run").Want(t, exit.OK, "would apply 2001 changes", "")
}

func TestApplyDryRunChecksTheKeyDirectoryWithoutCreatingIt(t *testing.T) {
	t.Parallel()
	s := newApplyFixture(t)
	const file = "tenants: [{name: new, keys: [{name: k, scopes: [claim]}]}]"
	plain := s.write("plain", "")
	for _, dir := range []string{plain, filepath.Join(plain, "below", "it")} {
		for _, mode := range []string{"--dry-run", "--yes"} {
			s.apply(file, mode, "--keys", dir).Want(t, exit.Usage, "", "--keys")
		}
	}
	s.apply(file, "--dry-run").Want(t, exit.OK, "would apply 2 changes", "--keys")
	s.apply(file, "--dry-run", "--keys", s.path("absent/keys")).Want(t, exit.OK, "would apply 2 changes", "")
	if _, err := os.Stat(s.path("absent")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after a dry run, Stat of the key directory = %v, want fs.ErrNotExist", err)
	}
}

func TestApplyKeepsAnotherInstallationsWebhookSecret(t *testing.T) {
	t.Parallel()
	keys := t.TempDir()
	for range 2 {
		s := &applyFixture{workDir: newWorkDir(t)}
		server := s.startDev("--tenant-webhook-allow-hosts", "127.0.0.1")
		s.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY_FILE="+s.path(operatorKeyFile))
		s.apply("tenants: [{name: shop, webhook: {url: 'http://127.0.0.1:1/'}}]", "--keys", keys).Want(t, exit.OK, "applied 2 changes", "")
	}
	if saved, err := filepath.Glob(filepath.Join(keys, "shop.webhook.*.secret")); err != nil || len(saved) != 2 {
		t.Errorf("got secrets %v (%v), want one for each installation", saved, err)
	}
}
