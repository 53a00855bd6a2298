package server_test

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/grpchealth"

	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
)

// probedStore counts its health checks and returns the error that the test sets.
type probedStore struct {
	storage.Store
	err    sharedError
	probes atomic.Int64
}

func (s *probedStore) Ready(context.Context) error {
	s.probes.Add(1)
	return s.err.get()
}

func (s *probedStore) wrap(c *server.Config) { s.Store, c.Store = c.Store, s }

func TestReadinessDoesNotWaitForTheStore(t *testing.T) {
	t.Parallel()
	store := &probedStore{}
	r := newTestServer(t, store.wrap)
	store.err.set(storage.ErrUnavailable)
	store.probes.Store(0)
	if got := r.get(r.server.Handler(), "/readyz"); got != http.StatusOK {
		t.Errorf("/readyz during an outage = %d, want 200", got)
	}
	url, _ := r.listen()
	res, err := grpchealth.NewClient(r.httpClient(true), url).Check(t.Context(), &grpchealth.CheckRequest{})
	if err != nil || res.Status != grpchealth.StatusServing {
		t.Errorf("gRPC health during an outage = %v, %v, want SERVING", res, err)
	}
	if n := store.probes.Load(); n != 0 {
		t.Errorf("the probes called the store %d times, want 0", n)
	}
	if err := r.server.Ready(t.Context()); !errors.Is(err, storage.ErrUnavailable) {
		t.Errorf("Ready during an outage = %v, want ErrUnavailable", err)
	}
}

// A full store has responded, so it ends the startup. The strict check needs a healthy store.
func TestStartupNeedsAResponseFromTheStore(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	store := &probedStore{Store: r.model}
	store.err.set(storage.ErrUnavailable)
	srv, err := server.New(server.Config{Store: store, Directory: r.dir, Clock: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- srv.Run(t.Context()) }()
	t.Cleanup(func() { <-done }) //nolint:errcheck // only waits for Run to return
	r.server = srv
	poll.Eventually(t, "a claim to succeed", func() bool {
		_, err := r.client("shop").Claim(t.Context(), claimRequest("e", attemptA))
		return err == nil
	})
	for _, step := range []struct {
		store error
		want  int
	}{{storage.ErrUnavailable, http.StatusServiceUnavailable}, {storage.ErrFull, http.StatusOK}} {
		store.err.set(step.store)
		for path, want := range map[string]int{"/startupz": step.want, "/readyz": step.want, "/readyz?strict": http.StatusServiceUnavailable} {
			if got := r.get(srv.Handler(), path); got != want {
				t.Errorf("%v: %s = %d, want %d", step.store, path, got, want)
			}
		}
	}
}

// A store outage also stops the cache from reloading, on every server at once.
func TestStaleCacheFailsOnlyStrictReadiness(t *testing.T) {
	t.Parallel()
	in := newInstallation(t, func(c *server.Config) {
		var err error
		c.Synced, err = tenant.NewSyncer(tenant.SyncConfig{
			Registry: c.Platform.Registry, Directory: c.Directory, Configured: c.Directory.Table(), Clock: c.Clock,
		})
		if err == nil {
			_, err = c.Synced.First(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
	})
	in.clock.Advance(time.Hour)
	for path, want := range map[string]int{"/readyz": http.StatusOK, "/readyz?verbose": http.StatusOK, "/readyz?strict": http.StatusServiceUnavailable} {
		if got := in.get(in.server.Handler(), path); got != want {
			t.Errorf("%s = %d, want %d", path, got, want)
		}
	}
}
