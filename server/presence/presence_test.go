package presence

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// fixture is a registry with a manual clock.
type fixture struct {
	*storagetest.RegistryModel
	clock *storagetest.Clock
	down  bool // puts fail
}

func newFixture() *fixture {
	clock := storagetest.NewClock(storagetest.Start)
	return &fixture{RegistryModel: storagetest.NewRegistryModel(clock.Now), clock: clock}
}

func (w *fixture) PutNote(ctx context.Context, name string, doc []byte, ttl time.Duration) error {
	if w.down {
		return storage.ErrUnavailable
	}
	return w.RegistryModel.PutNote(ctx, name, doc, ttl)
}

// startServer starts a server's heartbeat loop. It returns a function that sends one
// more heartbeat, and one that stops the server.
func (w *fixture) startServer(t *testing.T, id string, report func() Report) (heartbeat, stop func()) {
	t.Helper()
	waits, resume, done := make(chan time.Duration), make(chan struct{}), make(chan error, 1)
	p, err := New(Config{Notes: w, ID: id, Report: report, Pause: func(ctx context.Context, d time.Duration) error {
		waits <- d
		select {
		case <-resume:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() { done <- p.Run(ctx) }()
	awaitPause := func() {
		t.Helper()
		if d := <-waits; d != Every {
			t.Errorf("the pause between heartbeats is %v, want Every", d)
		}
	}
	heartbeat = func() {
		t.Helper()
		resume <- struct{}{}
		awaitPause()
	}
	stop = func() {
		t.Helper()
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	t.Cleanup(cancel)
	awaitPause() // the first heartbeat has been sent
	return heartbeat, stop
}

func (w *fixture) members(t *testing.T) []Member {
	t.Helper()
	p, err := New(Config{Notes: w, ID: "looker", Report: func() Report { return Report{} }, Pause: func(context.Context, time.Duration) error { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	all, err := p.Members(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// A server that misses its heartbeats is first listed as silent, and later dropped.
func TestMembersListsLatestReportsUntilServersStopOrExpire(t *testing.T) {
	t.Parallel()
	w := newFixture()
	if len(w.members(t)) != 0 {
		t.Fatal("an empty registry has members")
	}
	report := Report{Name: "a.example", Version: "v1", Started: storagetest.Start, ClaimsPerSecond: 5, P99Seconds: 0.25}
	heartbeat, stop := w.startServer(t, "a", func() Report { return report })
	_, _ = w.startServer(t, "b", func() Report { return Report{Name: "b.example", Draining: true} })
	all := w.members(t)
	if len(all) != 2 || all[0].ID != "a" || all[0].Report != report || all[0].Heard != 0 || !all[1].Draining || all[1].Silent() {
		t.Fatalf("members = %+v, want a with its fresh report and b draining", all)
	}
	w.clock.Advance(SilentAfter)
	report.ClaimsPerSecond = 7
	heartbeat()
	all = w.members(t)
	if all[0].ClaimsPerSecond != 7 || all[0].Silent() || !all[1].Silent() || all[1].Heard != SilentAfter || all[1].Name != "b.example" {
		t.Errorf("members = %+v, want a with its new report and b silent", all)
	}
	stop()
	if all = w.members(t); len(all) != 1 || all[0].ID != "b" {
		t.Errorf("after a stopped: members = %+v, want only b", all)
	}
	w.clock.Advance(ForgottenAfter - SilentAfter)
	if all = w.members(t); len(all) != 0 {
		t.Errorf("after ForgottenAfter: members = %+v, want none", all)
	}
}

func TestServerIsSilentDuringAStoreOutageAndRecovers(t *testing.T) {
	t.Parallel()
	w := newFixture()
	heartbeat, _ := w.startServer(t, "a", func() Report { return Report{} })
	w.down = true
	for range int(SilentAfter / Every) {
		w.clock.Advance(Every)
		heartbeat()
	}
	if all := w.members(t); len(all) != 1 || !all[0].Silent() {
		t.Fatalf("during the outage: members = %+v, want one silent server", all)
	}
	w.down = false
	heartbeat()
	if all := w.members(t); len(all) != 1 || all[0].Silent() {
		t.Errorf("after the outage: members = %+v, want one server that is not silent", all)
	}
}

// Another release may write a report in a different format.
func TestServerWithAnUnreadableReportIsStillListed(t *testing.T) {
	t.Parallel()
	w := newFixture()
	if err := w.PutNote(t.Context(), notePrefix+"new", []byte(`{"name": 5}`), ForgottenAfter); err != nil {
		t.Fatal(err)
	}
	if err := w.PutNote(t.Context(), "other/x", []byte(`{}`), time.Hour); err != nil {
		t.Fatal(err)
	}
	if all := w.members(t); len(all) != 1 || all[0].ID != "new" || all[0].Report != (Report{}) {
		t.Errorf("members = %+v, want only the server new, with an empty report", all)
	}
}

func TestNewRejectsInvalidConfig(t *testing.T) {
	t.Parallel()
	good := Config{Notes: newFixture(), ID: "a", Report: func() Report { return Report{} }, Pause: func(context.Context, time.Duration) error { return nil }}
	for name, edit := range map[string]func(*Config){
		"no notes": func(c *Config) { c.Notes = nil }, "no report": func(c *Config) { c.Report = nil }, "no pause": func(c *Config) { c.Pause = nil },
		"no ID": func(c *Config) { c.ID = "" }, "an ID with a blank": func(c *Config) { c.ID = "a b" }, "a long ID": func(c *Config) { c.ID = strings.Repeat("a", registry.NameCharsMax) },
	} {
		cfg := good
		edit(&cfg)
		if _, err := New(cfg); err == nil {
			t.Errorf("a config with %s was accepted", name)
		}
	}
	if _, err := New(good); err != nil {
		t.Errorf("a valid config was rejected: %v", err)
	}
}

func TestMembersFailsWhenTheRegistryCannotBeRead(t *testing.T) {
	t.Parallel()
	p, err := New(Config{Notes: unreadableRegistry{newFixture()}, ID: "a", Report: func() Report { return Report{} }, Pause: func(context.Context, time.Duration) error { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.Members(t.Context()); !errors.Is(err, storage.ErrUnavailable) {
		t.Errorf("Members = %v, want ErrUnavailable", err)
	}
}

type unreadableRegistry struct{ *fixture }

func (unreadableRegistry) Notes(context.Context, string) (registry.Notes, error) {
	return registry.Notes{}, storage.ErrUnavailable
}
