package daemon

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// TestDevConsumers: what a load test may load is there, is told to a client, and is
// not made again over what somebody has changed.
func TestDevConsumers(t *testing.T) {
	t.Parallel()
	_, team := tenant.NewKey("dev")
	_, operator := tenant.NewKey("dev")
	m := storagetest.NewRegistryModel(storagetest.NewClock(storagetest.Start).Now)
	state := func() (seen []string) {
		if err := seed(t.Context(), m, team, operator); err != nil {
			t.Fatal(err)
		}
		all, err := m.Load(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range all.Consumers {
			if err := tenant.CheckConsumer(&c); err != nil {
				t.Errorf("%s: %v", c.Name, err)
			}
			seen = append(seen, fmt.Sprintf("%s%v %v %v %v %d", c.Name, c.Labels, c.Hold, c.Sliding, c.Retired, c.Version))
		}
		for _, f := range all.Unreadable {
			seen = append(seen, f.Ref.String())
		}
		slices.Sort(seen)
		return seen
	}
	if got, want := state(), []string{
		"loadtest-hold[loadtest] true false false 1", "loadtest-other[loadtest] false true false 1", "loadtest[loadtest] false false false 1",
	}; !slices.Equal(got, want) {
		t.Fatalf("%q, want %q", got, want)
	}
	all, err := m.Load(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	c := registry.Change{ID: registry.ID{1}, Audit: []registry.AuditEntry{{Actor: "test", Action: "consumer.put"}}}
	for _, row := range all.Consumers {
		switch row.Name {
		case "loadtest":
			row.Labels = nil
			c.Consumers = append(c.Consumers, registry.Put(row))
		case "loadtest-hold":
			c.Consumers = append(c.Consumers, registry.Put(registry.Consumer{Head: row.Head, Tenant: row.Tenant, Name: row.Name, Retired: true}))
		}
	}
	if _, err := m.Apply(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	m.Scribble(registry.ConsumerRef(1, "loadtest-other"), "{")
	if got, want := state(), []string{
		"consumer 0000000000000001/loadtest-other", "loadtest-hold[] false false true 2", "loadtest[] false false false 2",
	}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// TestSeedBesideAnUnreadableTenant: 'warifu dev' says which row has its name.
func TestSeedBesideAnUnreadableTenant(t *testing.T) {
	t.Parallel()
	_, team := tenant.NewKey("dev")
	_, operator := tenant.NewKey("dev")
	m := storagetest.NewRegistryModel(storagetest.NewClock(storagetest.Start).Now)
	if err := seed(t.Context(), m, team, operator); err != nil {
		t.Fatal(err)
	}
	m.Scribble(registry.TenantRef(1), "{")
	if err := seed(t.Context(), m, team, operator); err == nil || !strings.Contains(err.Error(), registry.TenantRef(1).String()) {
		t.Errorf("%v", err)
	}
}

// TestDevKeyRace: of many processes that make a key at once, all have the same.
func TestDevKeyRace(t *testing.T) {
	t.Parallel()
	dir := t.TempDir() + "/new"
	const processes = 16
	keys := make(chan string, processes)
	for range processes {
		go func() {
			key, _, err := loadOrCreateDevKey(dir, devKeyFile)
			if err != nil {
				key = err.Error()
			}
			keys <- key
		}()
	}
	first := <-keys
	for range processes - 1 {
		if key := <-keys; key != first {
			t.Errorf("keys %q and %q", first, key)
		}
	}
	left, err := os.ReadDir(dir)
	if err != nil || len(left) != 1 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// writeRecorder keeps the text of each Write call.
type writeRecorder []string

func (w *writeRecorder) Write(p []byte) (int, error) {
	*w = append(*w, string(p))
	return len(p), nil
}

func TestStartupMessageIsOneWriteSoLogLinesCannotSplitIt(t *testing.T) {
	t.Parallel()
	var writes writeRecorder
	if err := printWelcome(&writes, welcome{URL: "http://127.0.0.1:8080"}); err != nil {
		t.Fatal(err)
	}
	if len(writes) != 1 || !strings.Contains(writes[0], "listens on http://127.0.0.1:8080\n") {
		t.Errorf("want one write with the address, got %d: %.60q", len(writes), writes)
	}
}
