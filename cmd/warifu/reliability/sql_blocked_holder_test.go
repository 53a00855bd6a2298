package reliability_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// blockedHolder is a worker whose lease expires during a lock.
type blockedHolder struct {
	event  testEvent
	grant  warifu.Grant
	result warifu.Completion
	// extends means that the lock blocks an extension, and not the completion.
	extends bool
}

// Another database session holds a lock until the workers' leases have expired. They could not
// complete or extend, so a redelivery must not take over before they can report.
func TestLockThatOutlastsALeaseRepeatsNoEvent(t *testing.T) {
	t.Parallel()
	const (
		lease     = 4 * time.Second
		overLimit = 300 << 10 // more than the default limit of a stored result
	)
	for name, lock := range map[string]string{"table": tableLock, "rows": rowLocks} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
			defer cancel()
			inst := newInstallation(t, newDatabase(t).url, 2)
			servers := inst.bootstrapAndStart()
			inst.change("tenants", "create", "acme")
			secret := inst.issueKey("create", "--tenant", "acme", "--scope", "claim").Secret
			holderServer, otherServer := servers[0].clientWithKey(newKeyRef(secret)), servers[1].clientWithKey(newKeyRef(secret))
			awaitGrants([]*tenantClient{holderServer, otherServer})
			worker := servers[0].sdk(nil, warifu.WithAPIKey(secret), warifu.WithRetry(warifu.RetryPolicy{Tries: 1}))
			holders := []*blockedHolder{
				{event: datedEvent("small result"), result: warifu.Completion{Body: []byte("done")}},
				{event: datedEvent("large result"), result: warifu.Completion{Body: make([]byte, overLimit)}},
				{event: datedEvent("extension"), extends: true},
			}
			for _, h := range holders {
				claim, err := worker.Claim(ctx, warifu.Event{Consumer: h.event.consumer, ID: h.event.id}, warifu.WithLease(lease))
				noError(t, err)
				h.grant = claim.Grant
			}
			wantBlocked := func(h *blockedHolder, err error) {
				if !errors.Is(err, warifu.ErrOverloaded) {
					t.Fatalf("%s: got %v during the lock, want OVERLOADED", h.event.id, err)
				}
			}

			// During the lock, the holders' extension and completions fail, and their leases expire.
			unlock := holdLock(t, inst.store, lock)
			for _, h := range holders {
				if h.extends {
					_, err := worker.Extend(ctx, h.grant, lease)
					wantBlocked(h, err)
				}
			}
			for _, h := range holders {
				// A redelivery meets the lock first, so the server already knows the key to be locked.
				poll.EventuallyNoError(t, "a redelivery to meet the lock", func() error {
					res, err := holderServer.Claim(ctx, h.event.newClaim())
					if time.Now().Before(h.grant.LeaseUntil) || reasonOf(err) != warifuv1.Reason_REASON_OVERLOADED {
						return errors.Join(fmt.Errorf("got %v", res), err)
					}
					return nil
				})
				if !h.extends {
					wantBlocked(h, worker.Complete(ctx, h.grant, h.result))
				}
			}
			unlock()

			// After the lock, each holder must still be able to complete.
			for _, h := range holders {
				for range 5 { // the first may still meet the lock, or the end of the lease
					if res, _ := otherServer.Claim(ctx, h.event.newClaim()); res.GetDecision() == warifuv1.Decision_DECISION_GRANTED {
						t.Errorf("%s: a redelivery was granted before the holder could report", h.event.id)
					}
				}
				var err error
				poll.Eventually(t, "the holder's completion", func() bool {
					err = worker.Complete(ctx, h.grant, h.result)
					return !errors.Is(err, warifu.ErrOverloaded)
				})
				if err != nil {
					t.Errorf("%s: the holder's completion failed: %v", h.event.id, err)
				}
				otherServer.wantDecision("after the completion", h.event, "DUPLICATE")
			}
		})
	}
}
