package e2e

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// step is one change in the JSON output of `warifu apply`.
type step struct{ Key, KeyID, File string }

// keyedShop is a real server on which that file is applied with a key of the platform.
type keyedShop struct {
	*folder
	made map[string]step // the newest key of each name
}

func newKeyedShop(t *testing.T) *keyedShop {
	t.Helper()
	s := &keyedShop{folder: newFolder(t), made: map[string]step{}}
	s.setenv("WARIFU_URL="+s.dev().url, "WARIFU_API_KEY_FILE="+s.path(operatorKeyFile))
	s.makes(clitest.KeyedTenant)
	return s
}

func (s *keyedShop) apply(text string, more ...string) clitest.Outcome {
	return s.warifu(append([]string{"apply", "-f", s.write("declared.yaml", text), "--reason", "why"}, more...)...)
}

// makes applies a file, and demands that the texts of its keys are in their files alone.
func (s *keyedShop) makes(text string) {
	s.t.Helper()
	got := s.apply(text, "--keys", s.path("keys"), "-o", "json")
	var steps []step
	if err := json.Unmarshal([]byte(got.Stdout), &steps); err != nil || strings.Contains(got.Stdout+got.Stderr, "wf_") {
		s.t.Fatalf("%v: %+v", err, got)
	}
	for i := range steps {
		if k := &steps[i]; k.Key != "" {
			s.made[k.Key] = *k
			if file, err := os.Stat(k.File); err != nil || file.Mode().Perm() != 0o600 {
				s.t.Fatalf("%s: %v, %v", k.File, file, err)
			}
		}
	}
}

func (s *keyedShop) claims(keyFile, consumer string) bool {
	return s.spawn("once", "--api-key-file", keyFile, "--consumer", consumer, "--event-id", "e", "--", "true").Code == exit.OK
}

// TestApplyKeys: a declared key is made once, and a rotation is no difference.
func TestApplyKeys(t *testing.T) {
	t.Parallel()
	s := newKeyedShop(t)
	first := s.made["workers"]
	if len(s.made) != 2 || !s.claims(first.File, "orders") || s.claims(first.File, "mails") {
		t.Fatalf("not the keys or the rights of the file: %+v", s.made)
	}
	s.apply(clitest.KeyedTenant, "--prune").Want(t, exit.OK, "no change", "key intern is skipped")
	s.warifu("keys", "rotate", first.KeyID, "--tenant", "shop", "--reason", "r").Want(t, exit.OK, "", "")
	s.apply(clitest.KeyedTenant, "--prune").Want(t, exit.OK, "no change", "")
	s.apply("tenants: [{name: shop}]", "--prune").Want(t, exit.OK, "no change", "") // no list is not an empty list
	s.apply(strings.Replace(clitest.KeyedTenant, "2999", "3000", 1), "--prune", "--dry-run").Want(t, exit.OK, "would apply 1 change", "+ key shop/lead")
	s.apply(strings.Replace(clitest.KeyedTenant, "2999", "2998", 1), "--prune", "--dry-run").Want(t, exit.OK, "would apply 2 changes", "- key shop/lead")
	s.apply(strings.Replace(clitest.KeyedTenant, "read, claim, read", "claim", 1), "--dry-run").Want(t, exit.OK, "would apply 1 change", "scopes: - -> claim")
}

// TestApplyPrunesKeys: other rights are another key, the old one goes when that is asked
// for and confirmed, and nobody locks themselves out.
func TestApplyPrunesKeys(t *testing.T) {
	t.Parallel()
	s := newKeyedShop(t)
	old, other := s.made["workers"], strings.Replace(clitest.KeyedTenant, "orders", "mails", 1)
	s.makes(other)
	s.apply(other).Want(t, exit.OK, "no change", old.KeyID+") does not match the file and is still active")
	if got := s.apply(other, "--prune"); got.Code == exit.OK || !s.claims(old.File, "orders") {
		t.Fatalf("revoked without a yes: %+v", got)
	}
	s.apply(other, "--prune", "--yes").Want(t, exit.OK, "applied 1 change", "- key shop/workers")
	if s.claims(old.File, "orders") || !s.claims(s.made["workers"].File, "mails") {
		t.Error("the old key works, or the new one does not")
	}
	s.apply("keys: []", "--prune", "--yes").Want(t, exit.Usage, "", "tenant") // not those of the platform
	s.apply("keys: []", "--prune", "--yes", "--api-key-file", s.made["lead"].File).Want(t, exit.OK, "applied 1 change", "this command uses it")
	s.sh("cat "+s.made["lead"].File+" | ./warifu apply -f declared.yaml --prune --yes --reason why --api-key-file /dev/stdin").
		Want(t, exit.OK, "no change", "this command uses it")
	s.apply(other, "--dry-run").Want(t, exit.OK, "would apply 1 change", "+ key shop/workers")
}
