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
	f.apply(clitest.KeyedTenant).Want(t, exit.Usage, "", "--keys is missing")
	f.apply(clitest.KeyedTenant, "--keys", taken).Want(t, exit.Usage, "", "--keys")
	for text, says := range map[string]string{
		"keys: [{name: ../a, scopes: [read]}]":                         "keys[0]: name",
		"keys: [{name: a, scopes: [read]}, {name: a, scopes: [read]}]": "keys[1]: name",
		"keys: [{name: a}]": "scopes are",
		"tenants: [{name: t, keys: [{name: a, scopes: [write]}]}]": `tenant "t": key "a": scopes are`,
		`keys: [{name: a, scopes: ["admin:platform"]}]`:            "scopes are",
		"keys: [{name: a, scopes: [read], expires: 90d}]":          "90d",
	} {
		f.apply(text, "--keys", dir).Want(t, exit.Usage, "", says)
	}
	if got := f.changes(); got != "" {
		t.Fatalf("made %s", got)
	}
	if got := f.apply(clitest.KeyedTenant, "--keys", dir); got.Code == exit.OK || !strings.Contains(got.Stderr, "it is revoked") {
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
	f.apply(clitest.KeyedTenant, "--keys", t.TempDir()).Want(t, exit.Unavailable, "", "nobody has its text: revoke it first")
}
