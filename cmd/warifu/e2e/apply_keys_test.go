package e2e

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// applyStep is one change in the JSON output of `warifu apply`.
type applyStep struct{ Key, KeyID, File string }

// applyFixture runs `warifu apply` against a real server with a platform admin key.
type applyFixture struct {
	*workDir
	created map[string]applyStep // the newest key of each name
}

// newApplyFixture starts a server and applies clitest.KeyedTenant. That file declares the tenant
// shop with three keys: workers (for consumers with the prefix orders), lead (a tenant admin,
// expires in 2999) and intern (already expired).
func newApplyFixture(t *testing.T) *applyFixture {
	t.Helper()
	s := &applyFixture{workDir: newWorkDir(t), created: map[string]applyStep{}}
	s.setenv("WARIFU_URL="+s.startDev().url, "WARIFU_API_KEY_FILE="+s.path(operatorKeyFile))
	s.applyAndSaveKeys(clitest.KeyedTenant)
	return s
}

func (s *applyFixture) apply(text string, more ...string) clitest.Outcome {
	return s.warifu(append([]string{"apply", "-f", s.write("declared.yaml", text), "--reason", "why"}, more...)...)
}

// applyAndSaveKeys applies a file, and checks that new secrets are in private files and not printed.
func (s *applyFixture) applyAndSaveKeys(text string, more ...string) {
	s.t.Helper()
	got := s.apply(text, append(more, "--keys", s.path("keys"), "-o", "json")...)
	var steps []applyStep
	if err := json.Unmarshal([]byte(got.Stdout), &steps); err != nil || strings.Contains(got.Stdout+got.Stderr, "wf_") {
		s.t.Fatalf("apply = %+v (JSON error %v), want JSON steps and no secret in the output", got, err)
	}
	for i := range steps {
		if k := &steps[i]; k.Key != "" {
			s.created[k.Key] = *k
			if file, err := os.Stat(k.File); err != nil || file.Mode().Perm() != 0o600 {
				s.t.Fatalf("%s: info %v, error %v; want mode 0600", k.File, file, err)
			}
		}
	}
}

func (s *applyFixture) canClaim(keyFile, consumer string) bool {
	return s.spawn("once", "--api-key-file", keyFile, "--consumer", consumer, "--event-id", "e", "--", "true").Code == exit.OK
}

func TestApplyCreatesADeclaredKeyOnceAndAcceptsItsRotation(t *testing.T) {
	t.Parallel()
	s := newApplyFixture(t)
	first := s.created["workers"]
	if len(s.created) != 2 || !s.canClaim(first.File, "orders") || s.canClaim(first.File, "mails") {
		t.Fatalf("created keys = %+v, want 2, with workers allowed to claim for orders but not mails", s.created)
	}
	s.apply(clitest.KeyedTenant, "--prune").Want(t, exit.OK, "no change", "key intern is skipped")
	s.warifu("keys", "rotate", first.KeyID, "--tenant", "shop", "--reason", "r").Want(t, exit.OK, "", "")
	s.apply(clitest.KeyedTenant, "--prune").Want(t, exit.OK, "no change", "")
	s.apply("tenants: [{name: shop}]", "--prune").Want(t, exit.OK, "no change", "") // an absent list prunes nothing
	// A changed declaration creates a key. --prune also revokes the old one if it outlives the declared expiry.
	s.apply(strings.Replace(clitest.KeyedTenant, "2999", "3000", 1), "--prune", "--dry-run").Want(t, exit.OK, "would apply 1 change", "+ key shop/lead")
	s.apply(strings.Replace(clitest.KeyedTenant, "2999", "2998", 1), "--prune", "--dry-run").Want(t, exit.OK, "would apply 2 changes", "- key shop/lead")
	s.apply(strings.Replace(clitest.KeyedTenant, "read, claim, read", "claim", 1), "--dry-run").Want(t, exit.OK, "would apply 1 change", "scopes: - -> claim")
}

// A declaration with other permissions creates a new key. --prune never revokes the key that
// the command itself uses.
func TestApplyRevokesStaleKeysOnlyWithAConfirmedPrune(t *testing.T) {
	t.Parallel()
	s := newApplyFixture(t)
	old, changedPrefix := s.created["workers"], strings.Replace(clitest.KeyedTenant, "orders", "mails", 1)
	s.applyAndSaveKeys(changedPrefix, "--yes")
	s.apply(changedPrefix).Want(t, exit.OK, "no change", old.KeyID+") does not match the file and is still active")
	if got := s.apply(changedPrefix, "--prune"); got.Code == exit.OK || !s.canClaim(old.File, "orders") {
		t.Fatalf("--prune without --yes = %+v, want a failure that leaves the old key working", got)
	}
	s.apply(changedPrefix, "--prune", "--yes").Want(t, exit.OK, "applied 1 change", "- key shop/workers")
	if s.canClaim(old.File, "orders") || !s.canClaim(s.created["workers"].File, "mails") {
		t.Error("after pruning, want the old key rejected and the new key accepted")
	}
	s.apply("keys: []", "--prune", "--yes").Want(t, exit.Usage, "", "tenant") // platform keys cannot be pruned
	// With lead's own key, an empty list revokes only workers. That holds when the key comes from a pipe, too.
	s.apply("keys: []", "--prune", "--yes", "--api-key-file", s.created["lead"].File).Want(t, exit.OK, "applied 1 change", "this command uses it")
	s.sh("cat "+s.created["lead"].File+" | ./warifu apply -f declared.yaml --prune --yes --reason why --api-key-file /dev/stdin").
		Want(t, exit.OK, "no change", "this command uses it")
	s.apply(changedPrefix, "--dry-run").Want(t, exit.OK, "would apply 1 change", "+ key shop/workers")
}
