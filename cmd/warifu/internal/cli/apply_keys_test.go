package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// `warifu apply` creates the keys that a YAML file declares, and saves their secrets in the --keys
// directory. clitest.KeyedTenant declares the tenant shop, whose first key is named workers.

func TestApplyNeverLeavesAKeyWhoseSecretIsNotSaved(t *testing.T) {
	t.Parallel()
	f, dir := newFakeAPI(t), t.TempDir()
	existingFile := filepath.Join(dir, "shop.workers.key1.key")
	if err := os.WriteFile(existingFile, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	// Without a directory for the secrets, or with an invalid declaration, no key is created.
	f.apply(clitest.KeyedTenant).Want(t, exit.Usage, "", "--keys is required")
	f.apply(clitest.KeyedTenant, "--keys", existingFile).Want(t, exit.Usage, "", "--keys")
	for text, wantStderr := range map[string]string{
		"keys: [{name: ../a, scopes: [read]}]":                         "keys[0]: name",
		"keys: [{name: a, scopes: [read]}, {name: a, scopes: [read]}]": "keys[1]: name",
		"keys: [{name: a}]": "scopes must be",
		"tenants: [{name: t, keys: [{name: a, scopes: [write]}]}]":        `tenant "t": key "a": scopes must be`,
		`keys: [{name: a, scopes: ["admin:platform"]}]`:                   "scopes must be",
		`keys: [{name: a, scopes: ["admin:tenant"], consumer_prefix: p}]`: "consumer_prefix",
		"keys: [{name: a, scopes: [read], expires: 90d}]":                 "90d",
	} {
		f.apply(text, "--keys", dir).Want(t, exit.Usage, "", wantStderr)
	}
	if got := f.takeChanges(); got != "" {
		t.Fatalf("changes = %q, want none", got)
	}
	// The secret's file already exists, so apply cannot save the new key and revokes it.
	if got := f.apply(clitest.KeyedTenant, "--keys", dir); got.Code == exit.OK || !strings.Contains(got.Stderr, "the new key was revoked") {
		t.Errorf("result = %+v, want a failure that reports the revocation", got)
	}
	if got := f.takeChanges(); got != "CreateTenant CreateKey RevokeKey" {
		t.Errorf("changes = %q, want CreateTenant CreateKey RevokeKey", got)
	}
}

// The server may have created the key, and the next run would mistake it for the declared one.
func TestApplyWarnsToRevokeAKeyWhoseResponseWasLost(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	f.failNext("CreateKey", lostReplyError(), lostReplyError(), lostReplyError())
	f.apply(clitest.KeyedTenant, "--keys", t.TempDir()).Want(t, exit.Unavailable, "", "revoke it before you retry")
}

// Before it creates a key, apply writes an empty ".pending" marker file. A later run warns about a
// marker that is left, because that key's secret may never have been saved.
func TestApplyKeepsTheMarkerOfAKeyWhoseResponseWasLost(t *testing.T) {
	t.Parallel()
	f, dir := newFakeAPI(t), t.TempDir()
	f.failNext("CreateKey", lostReplyError(), lostReplyError(), lostReplyError())
	f.apply(clitest.KeyedTenant, "--keys", dir).Want(t, exit.Unavailable, "", "")
	f.apply("tenants: [{name: shop}]", "--keys", dir).Want(t, exit.OK, "no change", "shop.workers.key.pending")
}

func TestApplyScopesIgnoreCase(t *testing.T) {
	t.Parallel()
	f, dir := newFakeAPI(t), t.TempDir()
	const file = `keys: [{name: a, scopes: [Claim, "ADMIN:TENANT"]}]`
	f.apply(file, "--keys", dir).Want(t, exit.OK, "applied 1 change", "")
	if got := strings.Join(f.mu.keys[0].GetScopes(), " "); got != "claim admin:tenant" {
		t.Errorf("scopes = %q, want claim admin:tenant", got)
	}
	f.apply(file).Want(t, exit.OK, "no change", "")
	f.apply(`keys: [{name: a, scopes: ["Admin:Platform"]}]`).Want(t, exit.Usage, "", "scopes must be")
}
