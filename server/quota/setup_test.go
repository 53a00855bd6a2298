package quota

import (
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/warifu/warifu/storage/claim"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// manualClock is a monotonic clock that the test advances.
type manualClock struct{ now time.Duration }

func newTestQuotas(t testing.TB) (*Quotas, *manualClock) {
	t.Helper()
	clock := &manualClock{now: time.Hour}
	q, err := New(Config{Monotonic: func() time.Duration { return clock.now }})
	if err != nil {
		t.Fatal(err)
	}
	return q, clock
}

const testTenant = claim.TenantID(7)

func claimRequest(event string) claim.Request {
	return claim.Request{
		Key:     claim.Key{Tenant: testTenant, Consumer: "mail", EventID: event},
		Attempt: claim.AttemptID{1}, InsertBefore: claim.Never, Lease: 30 * time.Second, Policy: claim.DefaultPolicy(),
	}
}
