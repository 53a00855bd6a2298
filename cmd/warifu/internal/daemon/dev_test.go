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

// seed creates the tenant, keys and consumers of `warifu dev` at each start. The model is an in-memory
// registry, the part of the store that holds them.
func TestSeedCreatesLoadTestConsumersAndKeepsLaterEdits(t *testing.T) {
	t.Parallel()
	_, team := tenant.NewKey("dev")
	_, operator := tenant.NewKey("dev")
	model := storagetest.NewRegistryModel(storagetest.NewClock(storagetest.Start).Now)
	// Each consumer is listed as "name[labels] hold sliding retired version": its two policy flags, whether
	// it was deleted, and its row version. A row that cannot be decoded is listed by its reference.
	seedAndList := func() (seen []string) {
		if err := seed(t.Context(), model, team, operator); err != nil {
			t.Fatal(err)
		}
		all, err := model.Load(t.Context(), 0)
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
	if got, want := seedAndList(), []string{
		"loadtest-hold[loadtest] true false false 1", "loadtest-other[loadtest] false true false 1", "loadtest[loadtest] false false false 1",
	}; !slices.Equal(got, want) {
		t.Fatalf("consumers = %q, want %q", got, want)
	}
	// Edit one consumer, retire another and corrupt the third. Seeding again must change none.
	all, err := model.Load(t.Context(), 0)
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
	if _, err := model.Apply(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	model.Scribble(registry.ConsumerRef(1, "loadtest-other"), "{")
	if got, want := seedAndList(), []string{
		"consumer 0000000000000001/loadtest-other", "loadtest-hold[] false false true 2", "loadtest[] false false false 2",
	}; !slices.Equal(got, want) {
		t.Errorf("consumers after seeding again = %q, want %q", got, want)
	}
}

func TestSeedErrorNamesAnUnreadableTenantRow(t *testing.T) {
	t.Parallel()
	_, team := tenant.NewKey("dev")
	_, operator := tenant.NewKey("dev")
	model := storagetest.NewRegistryModel(storagetest.NewClock(storagetest.Start).Now)
	if err := seed(t.Context(), model, team, operator); err != nil {
		t.Fatal(err)
	}
	model.Scribble(registry.TenantRef(1), "{") // corrupts the row
	if err := seed(t.Context(), model, team, operator); err == nil || !strings.Contains(err.Error(), registry.TenantRef(1).String()) {
		t.Errorf("error = %v, want one that names the tenant's row", err)
	}
}

func TestConcurrentStartsAgreeOnOneDevKey(t *testing.T) {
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
			t.Errorf("got the keys %q and %q, want the same", first, key)
		}
	}
	left, err := os.ReadDir(dir)
	if err != nil || len(left) != 1 {
		t.Errorf("the directory has %v (error %v), want only the key file", left, err)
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
