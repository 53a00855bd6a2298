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

// fleet is replicas without a network.
type fleet struct {
	mu    sync.Mutex
	down  map[string]error         // by address
	slow  map[string]chan struct{} // answers once it is closed
	asked []string
	read  []string // bodies
}

var errRefused = &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("connection refused")}

func (f *fleet) RoundTrip(req *http.Request) (*http.Response, error) {
	f.mu.Lock()
	f.asked = append(f.asked, req.URL.Host)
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
	f.read = append(f.read, string(text))
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, err
}

func (f *fleet) took() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := f.asked
	f.asked = nil
	return out
}

func request(ctx context.Context, t *testing.T) *http.Request {
	t.Helper()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://of-nobody/x", strings.NewReader("body"))
	if err != nil {
		t.Fatal(err)
	}
	return req
}

func send(t *testing.T, b *Balancer) error {
	t.Helper()
	res, err := b.RoundTrip(request(t.Context(), t))
	if err == nil {
		_ = res.Body.Close()
	}
	return err
}

func TestBalancerTakesTurns(t *testing.T) {
	t.Parallel()
	f := &fleet{}
	b := NewBalancer(f, time.Now, "a", "b", "c")
	for range 6 {
		if err := send(t, b); err != nil {
			t.Fatal(err)
		}
	}
	got := f.took()
	slices.Sort(got)
	if want := []string{"a", "a", "b", "b", "c", "c"}; !slices.Equal(got, want) {
		t.Errorf("asked %v, want each twice", got)
	}
}

// TestBalancerAvoidsTheBusy: one that answers nothing is not given ever more.
func TestBalancerAvoidsTheBusy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		stuck := make(chan struct{})
		f := &fleet{slow: map[string]chan struct{}{"a": stuck}}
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
		for _, at := range f.took() {
			if at == "a" {
				stuckAt++
			}
		}
		if stuckAt != 1 {
			t.Errorf("%d requests are with the one that does not answer, want 1", stuckAt)
		}
		close(stuck)
		all.Wait()
	})
}

// TestBalancerRests: a refused connection costs one try a second, and no request.
func TestBalancerRests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{down: map[string]error{"a": errRefused}}
		b := NewBalancer(f, time.Now, "a", "b")
		for range 20 {
			if err := send(t, b); err != nil {
				t.Fatal(err)
			}
		}
		count := func() (n int) {
			for _, at := range f.took() {
				if at == "a" {
					n++
				}
			}
			return n
		}
		if n := count(); n != 1 {
			t.Errorf("the one that refuses was asked %d times within a second, want 1", n)
		}
		if len(f.read) != 20 || slices.ContainsFunc(f.read, func(s string) bool { return s != "body" }) {
			t.Errorf("the other has read %q", f.read)
		}
		time.Sleep(dialCooldown)
		delete(f.down, "a")
		for range 4 {
			if err := send(t, b); err != nil {
				t.Fatal(err)
			}
		}
		if n := count(); n != 2 {
			t.Errorf("the one that is back was asked %d times of 4", n)
		}
	})
}

func TestBalancerGivesUp(t *testing.T) {
	t.Parallel()
	reset := &net.OpError{Op: "read", Net: "tcp", Err: errors.New("connection reset")}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for _, c := range []struct {
		name  string
		ctx   context.Context //nolint:containedctx // of one request
		down  map[string]error
		once  bool // the body can be read once only
		tries int
	}{
		{name: "all refuse", ctx: t.Context(), down: map[string]error{"a": errRefused, "b": errRefused}, tries: 2},
		{name: "it was sent", ctx: t.Context(), down: map[string]error{"a": reset, "b": reset}, tries: 1},
		{name: "nobody waits", ctx: ended, down: map[string]error{"a": errRefused, "b": errRefused}, tries: 1},
		{name: "nothing to send again", ctx: t.Context(), down: map[string]error{"a": errRefused, "b": errRefused}, once: true, tries: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			f := &fleet{down: c.down}
			b := NewBalancer(f, time.Now, "a", "b")
			req := request(c.ctx, t)
			if c.once {
				req.GetBody = nil
			}
			res, err := b.RoundTrip(req) //nolint:bodyclose // there is none
			if res != nil || err == nil {
				t.Errorf("answer %v, %v", res, err)
			}
			if n := len(f.took()); n != c.tries {
				t.Errorf("%d tries, want %d", n, c.tries)
			}
			if req.URL.Host != "of-nobody" {
				t.Errorf("the request was changed: %v", req.URL)
			}
		})
	}
}

// TestBalancerAsksTheLast: with all of them resting, one is asked all the same.
func TestBalancerAsksTheLast(t *testing.T) {
	t.Parallel()
	f := &fleet{down: map[string]error{"a": errRefused}}
	b := NewBalancer(f, time.Now, "a")
	for range 3 {
		if err := send(t, b); !errors.Is(err, errRefused) {
			t.Fatal(err)
		}
	}
	if n := len(f.took()); n != 3 {
		t.Errorf("asked %d times, want 3", n)
	}
}
