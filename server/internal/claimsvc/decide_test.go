package claimsvc

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/breaker"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/overload"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// TestWhoIsSpared: while the store is away only claims need no slot, and not those
// that are looked up first for the sake of a quota.
func TestWhoIsSpared(t *testing.T) {
	t.Parallel()
	quotas, err := quota.New(quota.Config{Monotonic: func() time.Duration { return 0 }})
	if err != nil {
		t.Fatal(err)
	}
	const claims, batches = warifuv1connect.ClaimServiceClaimProcedure, warifuv1connect.ClaimServiceBatchClaimProcedure
	for name, row := range map[string]struct {
		class     overload.Class
		procedure string
		limits    quota.Limits
		quotas    *quota.Quotas
		want      bool
	}{
		"claims":               {overload.Claim, claims, quota.Limits{}, quotas, true},
		"without quotas":       {overload.Claim, claims, quota.Limits{}, nil, true},
		"batches":              {overload.Claim, batches, quota.Limits{Keys: claim.BatchItemsMax}, quotas, true},
		"a claim that fits":    {overload.Claim, claims, quota.Limits{Keys: 1}, quotas, true},
		"a batch that may not": {overload.Claim, batches, quota.Limits{Keys: claim.BatchItemsMax - 1}, quotas, false},
		"completions":          {overload.Finish, warifuv1connect.ClaimServiceCompleteProcedure, quota.Limits{}, quotas, false},
		"reads":                {overload.Read, warifuv1connect.ClaimServiceLookupProcedure, quota.Limits{}, nil, false},
		"lists":                {overload.Console, warifuv1connect.ClaimAdminServiceListClaimsProcedure, quota.Limits{}, quotas, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := New(Config{Quotas: row.quotas, QuotaDefaults: row.limits})
			call := &interceptor.Call{Method: &interceptor.Method{Class: row.class}, Principal: &tenant.Principal{Tenant: &tenant.Tenant{ID: 1}}}
			if got := s.skipsStore(call, connect.Spec{Procedure: row.procedure}); got != row.want {
				t.Errorf("spared: %v", got)
			}
		})
	}
}

// silent is a store that answers nobody, and a stream on which one message comes.
type silent struct {
	storage.Store
	connect.ServerStream
}

func (silent) Transition(context.Context, []claim.Transition) ([]storage.Found, error) {
	return nil, storage.ErrUnavailable
}

func (silent) Receive(any) error { return nil }

// TestRoomWithoutSlot: claims that need no slot need room all the same, which
// bounds the memory of their bodies.
func TestRoomWithoutSlot(t *testing.T) {
	t.Parallel()
	now := time.Now()
	b, err := breaker.New(breaker.Config{Clock: func() time.Time { now = now.Add(time.Second); return now }})
	if err != nil {
		t.Fatal(err)
	}
	limiter, err := interceptor.NewLimiter(10)
	if err != nil {
		t.Fatal(err)
	}
	s := New(Config{Limiter: limiter, Breaker: b})
	held := func() (room int64, slots int) {
		handler := s.Limit()(func(_ context.Context, _ connect.Spec, stream connect.ServerStream) error {
			err := stream.Receive(nil)
			room, slots = limiter.InFlight(), limiter.Working()
			return err
		})
		call := &interceptor.Call{Context: t.Context(), Method: &interceptor.Method{Class: overload.Claim}, Principal: &tenant.Principal{}}
		if err := handler(call, connect.Spec{StreamType: connect.StreamTypeUnary}, silent{}); err != nil {
			t.Fatal(err)
		}
		return room, slots
	}
	if room, slots := held(); room != 1 || slots != 1 {
		t.Errorf("a claim has %d room and %d slots", room, slots)
	}
	for store := b.Watch(silent{}); !b.Away(); {
		_, _ = store.Transition(t.Context(), make([]claim.Transition, 1)) // not answered
	}
	if room, slots := held(); room != 1 || slots != 0 {
		t.Errorf("while the store is away a claim has %d room and %d slots", room, slots)
	}
	if limiter.InFlight() != 0 {
		t.Error("the room is not given back")
	}
}

// TestAwayWithoutJournal: the caller is told when the next probe is due, and the
// log why a FAIL_OPEN consumer is closed.
func TestAwayWithoutJournal(t *testing.T) {
	t.Parallel()
	const after = 1234 * time.Millisecond
	s := New(Config{})
	cs := failOpenCall(t)
	rs := []claim.Request{{Key: claim.Key{Tenant: 1, Consumer: "c", EventID: "e"}, Attempt: claim.AttemptID{1}}}
	as := []arbiter.Answered{{Err: apierr.BreakerOpen(after)}}
	s.applyFailurePolicy(t.Context(), cs, &interceptor.Call{Principal: &tenant.Principal{}}, rs, as)
	f := apierr.ForWrite(as[0].Err)
	if f.Reason != warifuv1.Reason_REASON_STORE_UNAVAILABLE || f.RetryAfter() != after || !f.NotApplied() {
		t.Errorf("the answer is %+v", f)
	}
	if !errors.Is(f, breaker.ErrAway) || !errors.Is(f, storage.ErrUnavailable) || !strings.Contains(f.Error(), "journal") {
		t.Errorf("the log has %q", f.Error())
	}
}

// TestGoneCallerFailsClosed: UNPROTECTED is only for somebody who hears it.
func TestGoneCallerFailsClosed(t *testing.T) {
	t.Parallel()
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	j, err := journal.New(journal.Config{Dir: filepath.Join(t.TempDir(), "journal"), Clock: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := j.Close(); err != nil {
			t.Error(err)
		}
	}()
	call := &interceptor.Call{Principal: &tenant.Principal{KeyID: "k"}, RequestID: "r"}
	ask := func(ctx context.Context, j *journal.Journal) arbiter.Answered {
		s := New(Config{Journal: j})
		cs := failOpenCall(t)
		rs := []claim.Request{{Key: claim.Key{Tenant: 1, Consumer: "c", EventID: "e"}, Attempt: claim.AttemptID{1}}}
		as := []arbiter.Answered{{Err: storage.ErrUnknown}}
		s.applyFailurePolicy(ctx, cs, call, rs, as)
		return as[0]
	}
	if a := ask(gone, j); a.Err == nil {
		t.Error("a caller who is gone is unprotected")
	}
	if a := ask(t.Context(), nil); a.Err == nil || apierr.ForWrite(a.Err).Reason != warifuv1.Reason_REASON_OUTCOME_UNKNOWN {
		t.Errorf("without a journal: %+v", a)
	}
	if a := ask(t.Context(), j); a.Err != nil || a.Decision != claim.Unprotected {
		t.Errorf("a caller who is there: %+v", a)
	}
	entries := 0
	for r, err := range j.All(0) {
		if entries++; err != nil || r.Key.EventID != "e" || r.RequestID != "r" || r.KeyID != "k" {
			t.Errorf("the journal has %+v, %v", r, err)
		}
	}
	if entries != 1 {
		t.Errorf("the journal has %d entries", entries)
	}
}

// failOpenCall returns the state of a call whose tenant has the FAIL_OPEN consumer "c".
func failOpenCall(t *testing.T) *callState {
	t.Helper()
	table, err := tenant.NewTable([]tenant.Config{{ID: 1, Name: "shop", Consumers: []tenant.ConsumerConfig{{Name: "c", OnUnavailable: tenant.FailOpen}}}})
	if err != nil {
		t.Fatal(err)
	}
	shop, _ := table.Tenant("shop")
	return &callState{Validator: wire.Validator{Tenant: shop}}
}
