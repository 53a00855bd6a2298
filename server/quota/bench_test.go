package quota

import (
	"testing"

	"github.com/warifu/warifu/storage/claim"
)

// This measures all quota work for one claim within its limits: the request rate, the
// fair share, the item rate, the usage check and the usage update. A completion does half of it.
func BenchmarkClaimWithinQuota(b *testing.B) {
	l := &Limits{1 << 40, 1 << 40, 1 << 40, 1 << 40, 1 << 40, 1 << 40}
	call := func(q *Quotas, id claim.TenantID, r *claim.Request, a *claim.Answer) {
		_ = q.TakeRequest(id, l)
		slot, _ := q.Enter(id, 64, false)
		if _, _, s := q.TakeClaims(id, l, 1); s.Tight() {
			b.Error("the tenant is near a quota, want it far below all of them")
		}
		q.NoteClaim(id, r, a)
		slot.Leave()
	}
	r, a := claimRequest("e"), claim.Answer{Decision: claim.Granted, Lease: 1 << 40}
	b.Run("serial", func(b *testing.B) {
		q, _ := newTestQuotas(b)
		b.ReportAllocs()
		for b.Loop() {
			call(q, testTenant, &r, &a)
		}
	})
	b.Run("parallel", func(b *testing.B) {
		q, _ := newTestQuotas(b)
		b.ReportAllocs()
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				call(q, testTenant, &r, &a)
			}
		})
	})
}

func BenchmarkTakeItems(b *testing.B) {
	q, _ := newTestQuotas(b)
	l := &Limits{Items: 1 << 40}
	b.ReportAllocs()
	for b.Loop() {
		q.TakeItems(testTenant, l, 100)
	}
}

func BenchmarkQuotaStatus(b *testing.B) {
	q, _ := newTestQuotas(b)
	l := &Limits{LiveLeases: 1 << 40, Keys: 1 << 40}
	b.ReportAllocs()
	for b.Loop() {
		s := q.Standing(testTenant, l, 100)
		_ = s.Tight()
	}
}
