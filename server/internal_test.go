package server

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// runUntilCleanup runs a server until the test is over.
func runUntilCleanup(tb testing.TB, s *Server) {
	tb.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	tb.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			tb.Errorf("Run: %v", err)
		}
	})
	<-s.arbiter.Started()
}

// validatingStore fails the test when it receives a request that breaks a limit. It
// does not use the server's validation code.
type validatingStore struct {
	*storagetest.Model
	mu sync.Mutex
	t  *testing.T
}

func (p *validatingStore) reset(t *testing.T) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.t = t
}

func (p *validatingStore) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	p.mu.Lock()
	t := p.t
	p.mu.Unlock()
	if len(reqs) == 0 || len(reqs) > claim.BatchItemsMax {
		t.Errorf("a batch of %d requests reached the store", len(reqs))
	}
	for i := range reqs {
		checkRequest(t, &reqs[i])
	}
	return p.Model.InsertOrGet(ctx, reqs)
}

func checkRequest(t *testing.T, r *claim.Request) {
	t.Helper()
	k := r.Key
	if k.Tenant != 1 || !tenant.ValidConsumer(k.Consumer) || k.EventID == "" || len(k.EventID) > 512 || !utf8.ValidString(k.EventID) || strings.Contains(k.EventID, "\x00") {
		t.Errorf("the invalid key %+v reached the store", k)
	}
	if r.Attempt.IsZero() || r.Lease < claim.LeaseMin || r.Lease > claim.LeaseMax || len(r.Digests) > 8 || r.EventTime < 0 || r.Policy.Window == 0 {
		t.Errorf("the invalid request %+v reached the store", r)
	}
	if c := r.Record; c != nil && (c.Outcome == claim.NoOutcome || c.Outcome > claim.Rejected || len(c.Body) > 256<<10 || len(c.Metadata) > 16 || c.Sum == [32]byte{}) {
		t.Errorf("the invalid completion %+v reached the store", c)
	}
}

func TestNewReportsEveryInvalidSetting(t *testing.T) {
	t.Parallel()
	_, err := New(Config{InFlightMax: -1, CallTimeout: -1, PageTokenKey: []byte("short")})
	if err == nil {
		t.Fatal("an empty configuration is accepted")
	}
	for _, want := range []string{"Store", "Directory", "Clock", "InFlightMax", "CallTimeout", "PageTokenKey"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%v does not name %s", err, want)
		}
	}
}

// The rate is per second, and -1 until the first 10 s window is complete.
func TestClaimRateIsUpdatedOncePerWindow(t *testing.T) {
	t.Parallel()
	now, n := time.Unix(1000, 0), int64(500)
	rate := newClaimRate(func() time.Time { return now }, func() int64 { return n })
	for _, step := range []struct {
		after  time.Duration
		claims int64
		want   float64
	}{
		{0, 0, -1},
		{claimRateWindow - 1, 1000, -1},
		{1, 0, 100}, // 1,000 claims in 10 s
		{claimRateWindow / 2, 9999, 100},
		{-claimRateWindow, 0, 100},     // the clock goes back, so a new window starts
		{2 * claimRateWindow, 400, 20}, // 400 claims in 20 s
		{claimRateWindow, 0, 0},
	} {
		now, n = now.Add(step.after), n+step.claims
		if got := rate(); got != step.want {
			t.Errorf("after %v and %d claims: %v, want %v", step.after, step.claims, got, step.want)
		}
	}
}
