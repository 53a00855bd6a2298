package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// TestApplyLosesNoKey: none is made whose text has no place, and none stays whose text was lost.
func TestApplyLosesNoKey(t *testing.T) {
	t.Parallel()
	f, dir := newFakeAPI(t), t.TempDir()
	taken := filepath.Join(dir, "shop.workers.key1.key")
	if err := os.WriteFile(taken, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	f.apply(clitest.KeyedTenant).Want(t, exit.Usage, "", "--keys is required")
	f.apply(clitest.KeyedTenant, "--keys", taken).Want(t, exit.Usage, "", "--keys")
	for text, says := range map[string]string{
		"keys: [{name: ../a, scopes: [read]}]":                         "keys[0]: name",
		"keys: [{name: a, scopes: [read]}, {name: a, scopes: [read]}]": "keys[1]: name",
		"keys: [{name: a}]": "scopes must be",
		"tenants: [{name: t, keys: [{name: a, scopes: [write]}]}]":        `tenant "t": key "a": scopes must be`,
		`keys: [{name: a, scopes: ["admin:platform"]}]`:                   "scopes must be",
		`keys: [{name: a, scopes: ["admin:tenant"], consumer_prefix: p}]`: "consumer_prefix",
		"keys: [{name: a, scopes: [read], expires: 90d}]":                 "90d",
	} {
		f.apply(text, "--keys", dir).Want(t, exit.Usage, "", says)
	}
	if got := f.changes(); got != "" {
		t.Fatalf("made %s", got)
	}
	if got := f.apply(clitest.KeyedTenant, "--keys", dir); got.Code == exit.OK || !strings.Contains(got.Stderr, "the new key was revoked") {
		t.Errorf("%+v", got)
	}
	if got := f.changes(); got != "CreateTenant CreateKey RevokeKey" {
		t.Error(got)
	}
}

// TestApplyKeyUnanswered: a key may have been made that the next run takes for the declared one.
func TestApplyKeyUnanswered(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	f.fail("CreateKey", lost(), lost(), lost())
	f.apply(clitest.KeyedTenant, "--keys", t.TempDir()).Want(t, exit.Unavailable, "", "revoke it before you retry")
}

func TestApplyKeepsTheMarkerOfAKeyWhoseResponseWasLost(t *testing.T) {
	t.Parallel()
	f, dir := newFakeAPI(t), t.TempDir()
	f.fail("CreateKey", lost(), lost(), lost())
	f.apply(clitest.KeyedTenant, "--keys", dir).Want(t, exit.Unavailable, "", "")
	f.apply("tenants: [{name: shop}]", "--keys", dir).Want(t, exit.OK, "no change", "shop.workers.key.pending")
}

func TestApplyScopesIgnoreCase(t *testing.T) {
	t.Parallel()
	f, dir := newFakeAPI(t), t.TempDir()
	const file = `keys: [{name: a, scopes: [Claim, "ADMIN:TENANT"]}]`
	f.apply(file, "--keys", dir).Want(t, exit.OK, "applied 1 change", "")
	if got := strings.Join(f.mu.keys[0].GetScopes(), " "); got != "claim admin:tenant" {
		t.Errorf("scopes %q", got)
	}
	f.apply(file).Want(t, exit.OK, "no change", "")
	f.apply(`keys: [{name: a, scopes: ["Admin:Platform"]}]`).Want(t, exit.Usage, "", "scopes must be")
}
