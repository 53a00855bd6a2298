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

// TestUpgradePlatform has operators work with the commands of both versions, at
// servers of both, in every stage of an upgrade and of the way back: what one
// declares the other finds declared, and every server of either obeys it.
func TestUpgradePlatform(t *testing.T) {
	t.Parallel()
	fromEach(t, earlierVersions, func(t *testing.T, old *version) { //nolint:thelper // a subtest
		database := newEmptyDatabase(t)
		database.migrate(old.program)
		y := newYard(t, newSite(t, database.url, upgradeServers), old)
		y.days(old.program)
		database.migrate(program)
		y.days(old.program)
		for _, next := range []string{program, old.program} {
			for i := range y.servers {
				y.replace(i, next)
				y.days(old.program, program)
			}
		}
	})
}

// yard is a site in the middle of an upgrade.
type yard struct {
	*site
	old     *version
	servers []*process
	opsKey  string // a file
	day     int
	keys    []made // of the tenant, all of which work
	onces   []once
}

// once is what a command printed when its event was new.
type once struct{ event, printed string }

func newYard(t *testing.T, s *site, old *version) *yard {
	t.Helper()
	y := &yard{site: s, old: old, opsKey: filepath.Join(s.home, "ops.key")}
	place := []string{"--data", s.hosts[0].data()}
	if s.store != "" {
		place = []string{"--store", s.store}
	}
	var first struct{ Key string }
	boot := append([]string{"keys", "bootstrap", "--reason", "a test", "-o", "json"}, place...)
	if out := y.at(old.program, nil, "").run(boot...); json.Unmarshal(out, &first) != nil || first.Key == "" {
		t.Fatalf("no first key: %s", out)
	}
	y.write(y.opsKey, first.Key)
	y.seal()
	for _, h := range s.hosts {
		h.program = old.program
		y.servers = append(y.servers, h.start())
	}
	return y
}

// seal has all servers keep results sealed, under one key.
func (y *yard) seal() {
	y.t.Helper()
	key := filepath.Join(y.home, "seal.key")
	secret := sha256.Sum256([]byte(y.home))
	y.write(key, hex.EncodeToString(secret[:]))
	for _, h := range y.hosts {
		h.set("seal_key_files", "k1="+key)
	}
}

func (y *yard) write(file, text string) {
	y.t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		y.t.Fatal(err)
	}
}

// replace ends a server in order and starts another version of it.
func (y *yard) replace(i int, program string) {
	y.t.Helper()
	y.servers[i].mustStop()
	y.hosts[i].program = program
	y.servers[i] = y.hosts[i].start()
}

// at is a terminal; nil: at no server.
func (y *yard) at(program string, p *process, keyFile string) terminal {
	var env []string
	if p != nil {
		env = append(env, "WARIFU_URL="+p.url, "WARIFU_API_KEY_FILE="+keyFile)
	}
	return terminal{y.t, program, env, y.home}
}

// days are days of operators, each with the commands of a version, and in turns at
// one of the servers.
func (y *yard) days(programs ...string) {
	y.t.Helper()
	for i, own := range programs {
		other := y.old.program
		if own == other && len(programs) > 1 {
			other = program
		}
		server := y.servers[(y.day+i)%len(y.servers)]
		y.work(y.at(own, server, y.opsKey), y.at(other, server, y.opsKey))
		y.day++
	}
	for _, k := range y.keys { // what was declared before is still so
		for _, p := range y.servers {
			y.mustWork(p, k)
		}
	}
	y.mustReplayOnces(programs)
}

// work declares a policy and a key with one version of the commands, and looks at
// both with another.
func (y *yard) work(own, other terminal) {
	y.t.Helper()
	lease := time.Duration(20+y.day) * time.Second
	file := filepath.Join(y.home, "declared.yaml")
	y.write(file, fmt.Sprintf(`tenants:
  - name: acme
    note: day %d
    consumers:
      - {name: orders, redelivery_window: 4h, on_lease_loss: HOLD, lease_default: %s, labels: [stock]}
      - {name: invoices, redelivery_window: 4h, event_time_required: true, on_too_old: REFUSE}
`, y.day, lease))
	apply := func(x terminal, want int) {
		y.t.Helper()
		var steps []struct{ Done bool }
		out := x.run("apply", "-f", file, "--reason", "a test", "--yes", "-o", "json")
		if err := json.Unmarshal(out, &steps); err != nil || len(steps) < min(want, 1) || len(steps) > want {
			y.t.Errorf("day %d: apply made %s, %v; want at most %d changes", y.day, out, err, want)
		}
	}
	const both = 3 // a tenant and its consumers
	apply(own, both)
	apply(other, 0)
	y.mustObey(lease)
	k := own.key("create", "--tenant", "acme", "--scope", "claim,read")
	if len(y.keys) > 0 { // and the one before is replaced, by the other version
		last := &y.keys[len(y.keys)-1]
		*last = other.key("rotate", last.Key.ID, "--tenant", "acme", "--overlap", "1h")
	}
	y.keys = append(y.keys, k)
	entries := bytes.Count(other.run("audit", "list", "--tenant", "acme", "-o", "json", "--limit", "1000"), []byte(`"a test"`))
	if least := 2 * (y.day + 1); entries < least {
		y.t.Errorf("day %d: the audit log has %d entries, and %d or more changes were made", y.day, entries, least)
	}
	y.doOnce(own, k)
}

// mustObey waits until all servers have a policy, and each gives it the same version.
func (y *yard) mustObey(lease time.Duration) {
	y.t.Helper()
	if len(y.keys) == 0 { // nobody could ask on the first day
		return
	}
	key := keyOf(y.keys[0].Secret)
	versions := map[string]bool{}
	for _, p := range y.servers {
		m := p.team(key)
		poll.Eventually(y.t, "a default lease of "+lease.String(), func() bool {
			got, err := m.GetPolicy(y.t.Context(), &warifuv1.GetPolicyRequest{Consumer: "orders"})
			if err != nil {
				y.t.Fatal(err)
			}
			is := got.GetPolicy().GetLeaseDefault().AsDuration() == lease
			if is {
				versions[got.GetVersion()] = true
			}
			return is
		})
	}
	if len(versions) != 1 {
		y.t.Errorf("day %d: one policy has the versions %v", y.day, versions)
	}
}

// mustWork claims and completes with a key, soon.
func (y *yard) mustWork(p *process, k made) {
	y.t.Helper()
	m := p.team(keyOf(k.Secret))
	var o op
	poll.Eventually(y.t, "a key works", func() (works bool) {
		var err error
		o, err = m.claim("orders")
		return err == nil
	})
	if err := m.complete(o); err != nil {
		y.t.Error(err)
	}
}

// doOnce runs a command for a new event.
func (y *yard) doOnce(x terminal, k made) {
	y.t.Helper()
	file := filepath.Join(y.home, k.Key.ID)
	y.write(file, k.Secret)
	for _, p := range y.servers {
		y.mustWork(p, k)
	}
	x.env = append(slices.Clone(x.env), "WARIFU_API_KEY_FILE="+file)
	o := once{event: uuid.NewString()}
	o.printed = string(x.run("once", "--consumer", "orders", "--event-id", o.event, "--", "echo", uuid.NewString()))
	y.onces = append(y.onces, o)
}

// mustReplayOnces: the clients of each version are told by each server what was
// printed when the event was new.
func (y *yard) mustReplayOnces(programs []string) {
	y.t.Helper()
	file := filepath.Join(y.home, "team.key")
	y.write(file, y.keys[0].Secret)
	for _, o := range y.onces {
		for i, p := range y.servers {
			x := y.at(programs[i%len(programs)], p, file)
			if got := x.run("once", "--consumer", "orders", "--event-id", o.event, "--", "echo", "again"); string(got) != o.printed {
				y.t.Errorf("%s is replayed as %q, and was %q", o.event, got, o.printed)
			}
		}
	}
}
