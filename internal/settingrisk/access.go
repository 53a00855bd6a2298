package settingrisk

import (
	"math"
	"slices"
	"strings"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// A narrower key is no risk, because the old one works until it is revoked.
var keyRules = rules[*warifuv1.Key]{
	"scopes": func(before, after *warifuv1.Key) []string {
		added := missing(after.GetScopes(), before.GetScopes())
		return warnIf(len(added) > 0, "the new key has more scopes than the old one: "+strings.Join(added, ", "))
	},
	"consumer_prefix": func(before, after *warifuv1.Key) []string {
		return warnIf(!strings.HasPrefix(after.GetConsumerPrefix(), before.GetConsumerPrefix()), "the new key can access consumers that the old one cannot")
	},
	"expires_at": raised(expiry, "the new key stays valid longer than the old one"),
	"note":       nil,
	// These are not settings.
	"id": nil, "version": nil, "created_at": nil, "revoked_at": nil, "last_used_at": nil, "rotated_at": nil, "first_expires_at": nil,
}

var groupRules = rules[*warifuv1.GroupBinding]{
	"scopes": func(before, after *warifuv1.GroupBinding) []string {
		added, removed := missing(after.GetScopes(), before.GetScopes()), missing(before.GetScopes(), after.GetScopes())
		return slices.Concat(
			warnIf(len(added) > 0, "the group's members gain a scope within 5 s: "+strings.Join(added, ", ")),
			warnIf(len(removed) > 0, "the group's members lose a scope within 5 s: "+strings.Join(removed, ", ")),
		)
	},
	// These are not settings.
	"group": nil, "version": nil, "updated_at": nil,
}

var webhookRules = rules[*warifuv1.Webhook]{
	"url": func(before, after *warifuv1.Webhook) []string {
		return warnIf(before.GetUrl() != after.GetUrl(), "messages about claims in doubt will go to another URL")
	},
	"omit_event_ids": turnedOff((*warifuv1.Webhook).GetOmitEventIds, "messages will include event IDs and descriptions, which may be personal data"),
	// These are not settings.
	"version": nil, "previous_secret_expires_at": nil, "encrypted": nil, "decryption_error": nil,
}

func expiry(k *warifuv1.Key) int64 {
	if k.GetExpiresAt() == nil {
		return math.MaxInt64
	}
	return k.GetExpiresAt().AsTime().UnixMicro()
}

// missing returns the names in all that are not in others.
func missing(all, others []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(name string) bool { return slices.Contains(others, name) })
}
