package reliability_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/poll"
)

// At every stage of a rolling upgrade and its rollback, the test makes admin changes with the CLI of
// both versions. Each CLI must see the other's changes, and every server must apply them.
func TestUpgradeKeepsAdminChangesCompatibleAcrossVersions(t *testing.T) {
	t.Parallel()
	forEachVersion(t, earlierVersions, func(t *testing.T, old *version) { //nolint:thelper // a subtest
		database := newEmptyDatabase(t)
		database.migrate(old.program)
		inst := newUpgradeFixture(t, newInstallation(t, database.url, upgradeServers), old)
		inst.exercise(old.program)
		database.migrate(currentProgram)
		inst.exercise(old.program)
		for _, next := range []string{currentProgram, old.program} {
			for i := range inst.servers {
				inst.replace(i, next)
				inst.exercise(old.program, currentProgram)
			}
		}
	})
}

// upgradeFixture is an installation whose servers can run different versions.
type upgradeFixture struct {
	*installation
	old          *version
	servers      []*process
	adminKeyFile string // the file with the platform admin key
	round        int
	keys         []createdKey // the tenant's valid keys
	onceRuns     []onceRun
}

// onceRun is the output of `warifu once` for a new event, which later runs must replay.
type onceRun struct{ event, printed string }

func newUpgradeFixture(t *testing.T, s *installation, old *version) *upgradeFixture {
	t.Helper()
	y := &upgradeFixture{installation: s, old: old, adminKeyFile: filepath.Join(s.home, "ops.key")}
	storeFlags := []string{"--data", s.hosts[0].dataDir()}
	if s.store != "" {
		storeFlags = []string{"--store", s.store}
	}
	var first struct{ Key string }
	boot := append([]string{"keys", "bootstrap", "--reason", "a test", "-o", "json"}, storeFlags...)
	if out := y.cli(old.program, nil, "").run(boot...); json.Unmarshal(out, &first) != nil || first.Key == "" {
		t.Fatalf("keys bootstrap printed %s, want a key", out)
	}
	y.write(y.adminKeyFile, first.Key)
	y.enableEncryption()
	for _, h := range s.hosts {
		h.program = old.program
		y.servers = append(y.servers, h.start())
	}
	return y
}

// enableEncryption makes all servers encrypt results at rest, with the same key.
func (y *upgradeFixture) enableEncryption() {
	y.t.Helper()
	key := filepath.Join(y.home, "seal.key")
	secret := sha256.Sum256([]byte(y.home))
	y.write(key, hex.EncodeToString(secret[:]))
	for _, h := range y.hosts {
		h.set("seal_key_files", "k1="+key)
	}
}

func (y *upgradeFixture) write(file, text string) {
	y.t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		y.t.Fatal(err)
	}
}

// replace stops a server gracefully, and starts the given version in its place.
func (y *upgradeFixture) replace(i int, program string) {
	y.t.Helper()
	y.servers[i].mustStop()
	y.hosts[i].program = program
	y.servers[i] = y.hosts[i].start()
}

// cli returns a terminal that runs program against the server p, or offline if p is nil.
func (y *upgradeFixture) cli(program string, p *process, keyFile string) terminal {
	var env []string
	if p != nil {
		env = append(env, "WARIFU_URL="+p.url, "WARIFU_API_KEY_FILE="+keyFile)
	}
	return terminal{y.t, program, env, y.home}
}

// exercise runs a round of admin changes with each of the given CLIs, rotating through the servers.
// It then checks that all earlier keys work and all earlier results replay.
func (y *upgradeFixture) exercise(programs ...string) {
	y.t.Helper()
	for i, own := range programs {
		other := y.old.program
		if own == other && len(programs) > 1 {
			other = currentProgram
		}
		server := y.servers[(y.round+i)%len(y.servers)]
		y.changeAndVerify(y.cli(own, server, y.adminKeyFile), y.cli(other, server, y.adminKeyFile))
		y.round++
	}
	for _, k := range y.keys {
		for _, p := range y.servers {
			y.requireKeyWorks(p, k)
		}
	}
	y.requireReplays(programs)
}

// changeAndVerify changes a policy and creates a key with one version of the CLI, and checks both
// with the other.
func (y *upgradeFixture) changeAndVerify(own, other terminal) {
	y.t.Helper()
	lease := time.Duration(20+y.round) * time.Second
	file := filepath.Join(y.home, "declared.yaml")
	y.write(file, fmt.Sprintf(`tenants:
  - name: acme
    note: day %d
    consumers:
      - {name: orders, redelivery_window: 4h, on_lease_loss: HOLD, lease_default: %s, labels: [stock]}
      - {name: invoices, redelivery_window: 4h, event_time_required: true, on_too_old: REFUSE}
`, y.round, lease))
	apply := func(x terminal, changesMax int) {
		y.t.Helper()
		var steps []struct{ Done bool }
		out := x.run("apply", "-f", file, "--reason", "a test", "--yes", "-o", "json")
		if err := json.Unmarshal(out, &steps); err != nil || len(steps) < min(changesMax, 1) || len(steps) > changesMax {
			y.t.Errorf("round %d: apply printed %s, %v; want at most %d changes, and some if that is above 0", y.round, out, err, changesMax)
		}
	}
	const declaredObjects = 3 // a tenant and its consumers
	apply(own, declaredObjects)
	apply(other, 0)
	y.requirePolicy(lease)
	k := own.issueKey("create", "--tenant", "acme", "--scope", "claim,read")
	if len(y.keys) > 0 { // the other version rotates the previous key
		last := &y.keys[len(y.keys)-1]
		*last = other.issueKey("rotate", last.Key.ID, "--tenant", "acme", "--overlap", "1h")
	}
	y.keys = append(y.keys, k)
	entries := bytes.Count(other.run("audit", "list", "--tenant", "acme", "-o", "json", "--limit", "1000"), []byte(`"a test"`))
	if least := 2 * (y.round + 1); entries < least {
		y.t.Errorf("round %d: the audit log has %d entries, want at least %d", y.round, entries, least)
	}
	y.runOnce(own, k)
}

// requirePolicy waits until all servers have the new default lease, with the same policy version.
func (y *upgradeFixture) requirePolicy(lease time.Duration) {
	y.t.Helper()
	if len(y.keys) == 0 { // the first round has no key to query with
		return
	}
	key := newKeyRef(y.keys[0].Secret)
	versions := map[string]bool{}
	for _, p := range y.servers {
		m := p.clientWithKey(key)
		poll.Eventually(y.t, "a default lease of "+lease.String(), func() bool {
			got, err := m.GetPolicy(y.t.Context(), &warifuv1.GetPolicyRequest{Consumer: "orders"})
			if err != nil {
				y.t.Fatal(err)
			}
			current := got.GetPolicy().GetLeaseDefault().AsDuration() == lease
			if current {
				versions[got.GetVersion()] = true
			}
			return current
		})
	}
	if len(versions) != 1 {
		y.t.Errorf("round %d: policy versions = %v, want the same on all servers", y.round, versions)
	}
}

// requireKeyWorks waits until the server accepts the key, and completes a claim with it.
func (y *upgradeFixture) requireKeyWorks(p *process, k createdKey) {
	y.t.Helper()
	m := p.clientWithKey(newKeyRef(k.Secret))
	var o op
	poll.Eventually(y.t, "a key works", func() (works bool) {
		var err error
		o, err = m.claimNew("orders")
		return err == nil
	})
	if err := m.complete(o); err != nil {
		y.t.Error(err)
	}
}

// runOnce runs `warifu once` for a new event, and saves its output.
func (y *upgradeFixture) runOnce(x terminal, k createdKey) {
	y.t.Helper()
	file := filepath.Join(y.home, k.Key.ID)
	y.write(file, k.Secret)
	for _, p := range y.servers {
		y.requireKeyWorks(p, k)
	}
	x.env = append(slices.Clone(x.env), "WARIFU_API_KEY_FILE="+file)
	o := onceRun{event: uuid.NewString()}
	o.printed = string(x.run("once", "--consumer", "orders", "--event-id", o.event, "--", "echo", uuid.NewString()))
	y.onceRuns = append(y.onceRuns, o)
}

// requireReplays checks that every server replays the output of each earlier `warifu once`.
func (y *upgradeFixture) requireReplays(programs []string) {
	y.t.Helper()
	file := filepath.Join(y.home, "team.key")
	y.write(file, y.keys[0].Secret)
	for _, o := range y.onceRuns {
		for i, p := range y.servers {
			x := y.cli(programs[i%len(programs)], p, file)
			if got := x.run("once", "--consumer", "orders", "--event-id", o.event, "--", "echo", "again"); string(got) != o.printed {
				y.t.Errorf("event %s replayed %q, want %q", o.event, got, o.printed)
			}
		}
	}
}
