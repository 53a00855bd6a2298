package lab

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// fakeReplicas is an in-memory transport that plays several replicas, by host name.
type fakeReplicas struct {
	mu     sync.Mutex
	down   map[string]error         // requests to these hosts fail with the error
	slow   map[string]chan struct{} // requests to these hosts block until the channel is closed
	hosts  []string
	bodies []string
}

var errRefused = &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("connection refused")}

func (f *fakeReplicas) RoundTrip(req *http.Request) (*http.Response, error) {
	f.mu.Lock()
	f.hosts = append(f.hosts, req.URL.Host)
	err, wait := f.down[req.URL.Host], f.slow[req.URL.Host]
	f.mu.Unlock()
	if err != nil {
		_ = req.Body.Close()
		return nil, err
	}
	if wait != nil {
		<-wait
	}
	text, err := io.ReadAll(req.Body)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.bodies = append(f.bodies, string(text))
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, err
}

// takeHosts returns the hosts that were tried since its last call.
func (f *fakeReplicas) takeHosts() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := f.hosts
	f.hosts = nil
	return out
}

func newRequest(ctx context.Context, t *testing.T) *http.Request {
	t.Helper()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://of-nobody/x", strings.NewReader("body"))
	if err != nil {
		t.Fatal(err)
	}
	return req
}

func send(t *testing.T, b *Balancer) error {
	t.Helper()
	res, err := b.RoundTrip(newRequest(t.Context(), t))
	if err == nil {
		_ = res.Body.Close()
	}
	return err
}

func TestBalancerSpreadsRequestsEvenly(t *testing.T) {
	t.Parallel()
	f := &fakeReplicas{}
	b := NewBalancer(f, time.Now, "a", "b", "c")
	for range 6 {
		if err := send(t, b); err != nil {
			t.Fatal(err)
		}
	}
	got := f.takeHosts()
	slices.Sort(got)
	if want := []string{"a", "a", "b", "b", "c", "c"}; !slices.Equal(got, want) {
		t.Errorf("hosts tried = %v, want each twice", got)
	}
}

func TestBalancerAvoidsAReplicaThatHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		stuck := make(chan struct{})
		f := &fakeReplicas{slow: map[string]chan struct{}{"a": stuck}}
		b := NewBalancer(f, time.Now, "a", "b")
		var all sync.WaitGroup
		for range 10 {
			all.Go(func() {
				if err := send(t, b); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		stuckAt := 0
		for _, at := range f.takeHosts() {
			if at == "a" {
				stuckAt++
			}
		}
		if stuckAt != 1 {
			t.Errorf("the hanging replica got %d requests, want 1", stuckAt)
		}
		close(stuck)
		all.Wait()
	})
}

// The request that was refused goes to the other replica, with its body.
func TestBalancerSkipsARefusingReplicaDuringItsCooldown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &fakeReplicas{down: map[string]error{"a": errRefused}}
		b := NewBalancer(f, time.Now, "a", "b")
		for range 20 {
			if err := send(t, b); err != nil {
				t.Fatal(err)
			}
		}
		triesOfA := func() (n int) {
			for _, at := range f.takeHosts() {
				if at == "a" {
					n++
				}
			}
			return n
		}
		if n := triesOfA(); n != 1 {
			t.Errorf("the refusing replica was tried %d times during the cooldown, want 1", n)
		}
		if len(f.bodies) != 20 || slices.ContainsFunc(f.bodies, func(s string) bool { return s != "body" }) {
			t.Errorf("the healthy replica read %q, want 20 complete bodies", f.bodies)
		}
		time.Sleep(dialCooldown)
		delete(f.down, "a")
		for range 4 {
			if err := send(t, b); err != nil {
				t.Fatal(err)
			}
		}
		if n := triesOfA(); n != 2 {
			t.Errorf("the recovered replica got %d of 4 requests, want 2", n)
		}
	})
}

func TestBalancerRetriesOnlyUnsentRepeatableRequests(t *testing.T) {
	t.Parallel()
	reset := &net.OpError{Op: "read", Net: "tcp", Err: errors.New("connection reset")}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for _, c := range []struct {
		name  string
		ctx   context.Context //nolint:containedctx // of one request
		down  map[string]error
		once  bool // the body can be read once only
		tries int
	}{
		{name: "every replica refuses the connection", ctx: t.Context(), down: map[string]error{"a": errRefused, "b": errRefused}, tries: 2},
		{name: "connection reset after sending", ctx: t.Context(), down: map[string]error{"a": reset, "b": reset}, tries: 1},
		{name: "context canceled", ctx: canceled, down: map[string]error{"a": errRefused, "b": errRefused}, tries: 1},
		{name: "body cannot be sent again", ctx: t.Context(), down: map[string]error{"a": errRefused, "b": errRefused}, once: true, tries: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			f := &fakeReplicas{down: c.down}
			b := NewBalancer(f, time.Now, "a", "b")
			req := newRequest(c.ctx, t)
			if c.once {
				req.GetBody = nil
			}
			res, err := b.RoundTrip(req) //nolint:bodyclose // there is none
			if res != nil || err == nil {
				t.Errorf("RoundTrip = %v, %v; want an error", res, err)
			}
			if n := len(f.takeHosts()); n != c.tries {
				t.Errorf("%d tries, want %d", n, c.tries)
			}
			if req.URL.Host != "of-nobody" {
				t.Errorf("the caller's request was modified: URL = %v", req.URL)
			}
		})
	}
}

func TestBalancerStillTriesWhenAllReplicasAreInCooldown(t *testing.T) {
	t.Parallel()
	f := &fakeReplicas{down: map[string]error{"a": errRefused}}
	b := NewBalancer(f, time.Now, "a")
	for range 3 {
		if err := send(t, b); !errors.Is(err, errRefused) {
			t.Fatalf("error = %v, want %v", err, errRefused)
		}
	}
	if n := len(f.takeHosts()); n != 3 {
		t.Errorf("%d tries, want 3", n)
	}
}
