package settingrisk

import (
	"cmp"
	"math"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/storage/claim"
)

type policy = warifuv1.ConsumerPolicy

var consumerRules = rules[*warifuv1.Consumer]{
	"policy": func(before, after *warifuv1.Consumer) []string {
		return policyRules.warnings(before.GetPolicy(), after.GetPolicy())
	},
	"aliases": func(before, after *warifuv1.Consumer) []string {
		return warnIf(len(missing(before.GetAliases(), after.GetAliases())) > 0,
			"the alias will be removed, and a worker that still uses it will run completed events again")
	},
	// No decision depends on these.
	"note": nil, "labels": nil,
	// These are not settings.
	"name": nil, "version": nil, "created_at": nil, "updated_at": nil, "policy_version": nil,
}

var policyRules = rules[*policy]{
	"on_lease_loss":  turnedOff(holds, "events whose lease expires will be granted again instead of waiting for an operator"),
	"on_unavailable": turnedOn(failsOpen, "events may run without deduplication while the store is unavailable"),
	// It only permits a combination of the two settings above, which have their own rules.
	"accept_hold_fail_open":   nil,
	"redelivery_window":       lowered(window, "the redelivery window is shortened"),
	"retention":               lowered(retention, "retention is shortened"),
	"lease_default":           lowered(leaseDefault, "the default lease is shortened, so a slow worker loses its event sooner"),
	"lease_max":               lowered(leaseMax, "the longest lease is shortened, so a slow worker loses its event sooner"),
	"hold_max":                lowered(holdMax, "the longest attempt is shortened, so a worker can lose its event while it renews the lease"),
	"attempts_max":            raised(attemptsMax, "an event whose lease keeps expiring will run more often before it waits for an operator"),
	"result_bytes_max":        lowered(resultBytesMax, "some results that are stored now will be too large"),
	"digest_required":         turnedOff((*policy).GetDigestRequired, "digests are no longer required"),
	"accept_no_common_scheme": turnedOn((*policy).GetAcceptNoCommonScheme, "digests with no scheme in common will count as a match"),
	"sliding":                 turnedOff((*policy).GetSliding, "duplicates no longer extend retention"),
	"on_too_old":              turnedOn(grantsTooOld, "events whose records may have expired will be granted as new, and may run again"),
	"event_time_required":     turnedOff((*policy).GetEventTimeRequired, "event times are no longer required"),
}

// The functions below return a policy's effective values, in which zero has become the default.

func holds(p *policy) bool { return p.GetOnLeaseLoss() == warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD }

func failsOpen(p *policy) bool {
	return p.GetOnUnavailable() == warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN
}

func grantsTooOld(p *policy) bool { return p.GetOnTooOld() == warifuv1.OnTooOld_ON_TOO_OLD_GRANT }

func window(p *policy) time.Duration {
	return cmp.Or(p.GetRedeliveryWindow().AsDuration(), claim.WindowDefault)
}

func retention(p *policy) time.Duration { return cmp.Or(p.GetRetention().AsDuration(), 2*window(p)) }

func leaseDefault(p *policy) time.Duration {
	return cmp.Or(p.GetLeaseDefault().AsDuration(), min(claim.LeaseDefault, leaseMax(p)))
}

func leaseMax(p *policy) time.Duration { return cmp.Or(p.GetLeaseMax().AsDuration(), claim.LeaseMax) }

func holdMax(p *policy) time.Duration {
	return cmp.Or(p.GetHoldMax().AsDuration(), claim.HoldMaxDefault)
}

func attemptsMax(p *policy) int64 { return cmp.Or(int64(p.GetAttemptsMax()), math.MaxInt64) }

func resultBytesMax(p *policy) int64 {
	return cmp.Or(int64(p.GetResultBytesMax()), claim.ResultBytesDefault)
}
