package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const keyed = `
tenants:
  - name: shop
    keys:
      - {name: workers, scopes: [read, claim, read], consumer_prefix: orders}
      - {name: lead, scopes: ["admin:tenant"], expires: 2999-01-01T00:00:00.123456789+02:00}
      - {name: intern, scopes: [read], expires: 2001-01-01}
`

// keyedShop is a real server on which that file is applied with a key of the platform.
type keyedShop struct {
	*folder
	made map[string]step // the newest key of each name
}

func newKeyedShop(t *testing.T) *keyedShop {
	t.Helper()
	s := &keyedShop{folder: newFolder(t), made: map[string]step{}}
	s.setenv("WARIFU_URL="+s.dev().url, "WARIFU_API_KEY_FILE="+operatorKeyFile)
	s.makes(keyed)
	return s
}

func (s *keyedShop) apply(text string, more ...string) outcome {
	return s.warifu(append([]string{"apply", "-f", s.write("declared.yaml", text), "--reason", "why"}, more...)...)
}

// makes applies a file, and demands that the texts of its keys are in their files alone.
func (s *keyedShop) makes(text string) {
	s.t.Helper()
	got := s.apply(text, "--keys", "keys", "-o", "json")
	var steps []step
	if err := json.Unmarshal([]byte(got.stdout), &steps); err != nil || strings.Contains(got.stdout+got.stderr, "wf_") {
		s.t.Fatalf("%v: %+v", err, got)
	}
	for i := range steps {
		if k := &steps[i]; k.Key != "" {
			s.made[k.Key] = *k
			if file, err := os.Stat(s.path(k.File)); err != nil || file.Mode().Perm() != 0o600 {
				s.t.Fatalf("%s: %v, %v", k.File, file, err)
			}
		}
	}
}

func (s *keyedShop) claims(keyFile, consumer string) bool {
	return s.warifu("once", "--api-key-file", keyFile, "--consumer", consumer, "--event-id", "e", "--", "true").code == exitOK
}

// TestApplyKeys: a declared key is made once, and a rotation is no difference.
func TestApplyKeys(t *testing.T) {
	t.Parallel()
	s := newKeyedShop(t)
	first := s.made["workers"]
	if len(s.made) != 2 || !s.claims(first.File, "orders") || s.claims(first.File, "mails") {
		t.Fatalf("not the keys or the rights of the file: %+v", s.made)
	}
	s.apply(keyed, "--prune").want(t, exitOK, "no change", "key intern is not made")
	s.warifu("keys", "rotate", first.KeyID, "--tenant", "shop", "--reason", "r").want(t, exitOK, "", "")
	s.apply(keyed, "--prune").want(t, exitOK, "no change", "")
	s.apply("tenants: [{name: shop}]", "--prune").want(t, exitOK, "no change", "") // no list is not an empty list
	s.apply(strings.Replace(keyed, "2999", "3000", 1), "--prune", "--dry-run").want(t, exitOK, "would make 1 change", "+ key shop/lead")
	s.apply(strings.Replace(keyed, "2999", "2998", 1), "--prune", "--dry-run").want(t, exitOK, "would make 2 changes", "- key shop/lead")
	s.apply(strings.Replace(keyed, "read, claim, read", "claim", 1), "--dry-run").want(t, exitOK, "would make 1 change", "scopes: - -> claim")
}

// TestApplyPrunesKeys: other rights are another key, the old one goes when that is asked
// for and confirmed, and nobody locks themselves out.
func TestApplyPrunesKeys(t *testing.T) {
	t.Parallel()
	s := newKeyedShop(t)
	old, other := s.made["workers"], strings.Replace(keyed, "orders", "mails", 1)
	s.makes(other)
	s.apply(other).want(t, exitOK, "no change", old.KeyID+") is not declared so, and works on")
	if got := s.apply(other, "--prune"); got.code == exitOK || !s.claims(old.File, "orders") {
		t.Fatalf("revoked without a yes: %+v", got)
	}
	s.apply(other, "--prune", "--yes").want(t, exitOK, "made 1 change", "- key shop/workers")
	if s.claims(old.File, "orders") || !s.claims(s.made["workers"].File, "mails") {
		t.Error("the old key works, or the new one does not")
	}
	s.apply("keys: []", "--prune", "--yes").want(t, exitUsage, "", "tenant") // not those of the platform
	s.apply("keys: []", "--prune", "--yes", "--api-key-file", s.made["lead"].File).want(t, exitOK, "made 1 change", "this command runs with it")
	s.sh("cat "+s.made["lead"].File+" | ./warifu apply -f declared.yaml --prune --yes --reason why --api-key-file /dev/stdin").
		want(t, exitOK, "no change", "this command runs with it")
	s.apply(other, "--dry-run").want(t, exitOK, "would make 1 change", "+ key shop/workers")
}

// TestApplyLosesNoKey: none is made whose text has no place, and none stays whose text was lost.
func TestApplyLosesNoKey(t *testing.T) {
	t.Parallel()
	f, dir := newFakeAPI(t), t.TempDir()
	taken := filepath.Join(dir, "shop.workers.key1.key")
	if err := os.WriteFile(taken, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	f.apply(keyed).want(t, exitUsage, "", "--keys is missing")
	f.apply(keyed, "--keys", taken).want(t, exitUsage, "", "--keys")
	for text, says := range map[string]string{
		"keys: [{name: ../a, scopes: [read]}]":                         "keys[0]: name",
		"keys: [{name: a, scopes: [read]}, {name: a, scopes: [read]}]": "keys[1]: name",
		"keys: [{name: a}]": "scopes are",
		"tenants: [{name: t, keys: [{name: a, scopes: [write]}]}]": `tenant "t": key "a": scopes are`,
		`keys: [{name: a, scopes: ["admin:platform"]}]`:            "scopes are",
		"keys: [{name: a, scopes: [read], expires: 90d}]":          "90d",
	} {
		f.apply(text, "--keys", dir).want(t, exitUsage, "", says)
	}
	if got := f.changes(); got != "" {
		t.Fatalf("made %s", got)
	}
	if got := f.apply(keyed, "--keys", dir); got.code == exitOK || !strings.Contains(got.stderr, "it is revoked") {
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
	f.apply(keyed, "--keys", t.TempDir()).want(t, exitUnavailable, "", "nobody has its text: revoke it first")
}
