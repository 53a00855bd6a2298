package interceptor

import (
	"context"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/overload"
	"github.com/warifu/warifu/server/quota"
)

// Quota enforces each tenant's request rate and its share of the server's concurrency limit. Calls
// that finish granted work, such as Complete, count toward both limits but are never rejected.
// Platform admin keys are exempt. Quota must run before the Limit interceptor, so that calls
// waiting in Limit's queue count against the tenant's share.
func Quota(q *quota.Quotas, defaults quota.Limits, l *Limiter) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			call := CallFrom(ctx)
			t := call.Principal.Tenant
			if t == nil {
				return next(ctx, spec, stream)
			}
			limits, finishes := defaults.Resolve(t.Limits), call.Method.Class == overload.Finish
			if finishes {
				q.ChargeRequest(t.ID, &limits)
			} else if e := q.TakeRequest(t.ID, &limits); e.Over() {
				return QuotaFault(e)
			}
			var entered bool
			if call.tenantSlot, entered = q.Enter(t.ID, int64(l.Limit()), finishes); !entered {
				return QuotaFault(quota.ShareExceeded())
			}
			defer call.tenantSlot.Leave() // also when the handler panics
			return next(ctx, spec, stream)
		}
	}
}

// QuotaFault returns the API error for an exceeded quota.
func QuotaFault(e quota.Exceeded) *fault.Fault {
	f := fault.New(warifuv1.Reason_REASON_QUOTA_EXCEEDED, e.Error())
	f.Field, f.Limit = e.What.String(), strconv.FormatInt(e.Limit, 10)
	return f.After(max(e.RetryAfter, quotaRetryMin))
}

// quotaRetryMin prevents immediate retries, since a rejection costs nearly as much as a claim.
const quotaRetryMin = 100 * time.Millisecond
