package settingrisk

import (
	"slices"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

var tenantRules = rules[*warifuv1.Tenant]{
	"name": func(before, after *warifuv1.Tenant) []string {
		return warnIf(before.GetName() != after.GetName(), "commands and files that use the tenant's old name will no longer find it")
	},
	"strict_consumers": func(before, after *warifuv1.Tenant) []string {
		was, is := before.GetStrictConsumers(), after.GetStrictConsumers()
		if is {
			return warnIf(!was, "claims for undeclared consumers that are accepted now may be rejected")
		}
		return warnIf(was, "a worker with a misspelled consumer name will be accepted, and will run completed events again")
	},
	"quotas": func(before, after *warifuv1.Tenant) []string {
		return slices.Compact(quotaRules.warnings(before.GetQuotas(), after.GetQuotas()))
	},
	"note": nil,
	// These are not settings. Suspension and deletion have commands of their own, which always ask.
	"id": nil, "state": nil, "version": nil, "created_at": nil, "updated_at": nil,
}

var quotaRules = rules[*warifuv1.Quotas]{
	"requests_per_second": tightened((*warifuv1.Quotas).GetRequestsPerSecond),
	"items_per_second":    tightened((*warifuv1.Quotas).GetItemsPerSecond),
	"live_leases_max":     tightened((*warifuv1.Quotas).GetLiveLeasesMax),
	"retained_keys_max":   tightened((*warifuv1.Quotas).GetRetainedKeysMax),
	"stored_bytes_max":    tightened((*warifuv1.Quotas).GetStoredBytesMax),
	"in_doubt_max":        tightened((*warifuv1.Quotas).GetInDoubtMax),
}

// tightened counts any change to or from 0, which selects a server default that is unknown here.
func tightened(quota func(*warifuv1.Quotas) int64) rule[*warifuv1.Quotas] {
	return func(before, after *warifuv1.Quotas) []string {
		was, is := quota(before), quota(after)
		return warnIf(was != is && (was == 0 || is < was), "claims that are accepted now may be rejected")
	}
}
