package warifutest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/server/tenant"
)

// setWorkerKey makes key the workers' only valid key. The server's second key stays as it is.
func (s *Server) setWorkerKey(key tenant.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.config.Keys = []tenant.Key{key, s.mu.config.Keys[1]}
	s.dir.Swap(s.table())
}

func replaceFile(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.WriteFile(path+".new", []byte(text+"\n"), 0o600), os.Rename(path+".new", path)); err != nil {
		t.Fatal(err)
	}
}

func TestKeyRotationUnderLoadFailsNoCall(t *testing.T) {
	s, path := NewServer(t), filepath.Join(t.TempDir(), "key")
	replaceFile(t, path, s.APIKey)
	t.Setenv("WARIFU_API_KEY", "")
	t.Setenv("WARIFU_API_KEY_FILE", path)
	client, err := warifu.New(s.Listen(), warifu.WithRetry(warifu.RetryPolicy{Tries: 1}), warifu.WithTimeout(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	held, err := client.Claim(t.Context(), warifu.Event{Consumer: "c", ID: "held"})
	if err != nil {
		t.Fatal(err)
	}
	var done, next atomic.Int64
	var stop atomic.Bool
	var workers sync.WaitGroup
	for range 8 {
		workers.Go(func() {
			for !stop.Load() {
				e := warifu.Event{Consumer: "c", ID: fmt.Sprint(next.Add(1))}
				r, err := client.Do(t.Context(), e, func(context.Context, warifu.Grant) (warifu.Completion, error) { return warifu.Completion{}, nil })
				if err != nil || !r.Applied {
					t.Errorf("event %s: Do = %+v, %v; want it applied", e.ID, r, err)
					stop.Store(true)
				}
				done.Add(1)
			}
		})
	}
	awaitLoad := func() { // long enough for the client to open streams
		target := done.Load() + 400
		poll.Eventually(t, "more events", func() bool { return stop.Load() || done.Load() >= target })
	}
	for range 3 {
		awaitLoad()
		secret, key := tenant.NewKey("test")
		replaceFile(t, path, secret)
		s.setWorkerKey(key) // the old key stops working at once
	}
	awaitLoad()
	stop.Store(true)
	workers.Wait()
	// A grant from before the rotations can still be extended and completed.
	_, err = client.Extend(t.Context(), held.Grant, 0)
	if err := errors.Join(err, client.Complete(t.Context(), held.Grant, warifu.Completion{}), client.Close()); err != nil {
		t.Error(err)
	}
}

func TestRejectedKeyIsNotRetriedIfTheKeyFileIsUnchanged(t *testing.T) {
	t.Parallel()
	s, path := NewServer(t), filepath.Join(t.TempDir(), "key")
	replaceFile(t, path, s.APIKey)
	client := s.Client(warifu.WithAPIKeyFile(path))
	_, key := tenant.NewKey("test")
	s.setWorkerKey(key)
	if _, err := client.Claim(t.Context(), warifu.Event{Consumer: "c", ID: "e"}); !errors.Is(err, warifu.ErrUnauthenticated) || s.Requests(CallClaim) != 1 {
		t.Errorf("Claim = %v after %d requests, want ErrUnauthenticated after 1", err, s.Requests(CallClaim))
	}
	if _, err := warifu.New("http://127.0.0.1:1", warifu.WithAPIKeyFile(path+".missing")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("New with a missing key file = %v, want ErrNotExist", err)
	}
}
