package tenant

import (
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// CheckConsumer validates a consumer row's name and policy, and returns all errors joined.
func CheckConsumer(row *registry.Consumer) error {
	_, errs := rowConsumer(row)
	return errors.Join(errs...)
}

// EffectiveRetention returns the row's retention, or the default for its redelivery window.
func EffectiveRetention(row *registry.Consumer) time.Duration {
	c := rowConfig(row)
	return c.withDefaults().Retention
}

// PolicyVersion returns the policy version that clients see for row, or "" if the row is invalid.
// The version also depends on r, because a restore from a backup changes how claims are decided.
func PolicyVersion(row *registry.Consumer, r Restored) string {
	c, errs := rowConsumer(row)
	if len(errs) > 0 {
		return ""
	}
	return c.withRestore(r).Version
}

// rowConsumer returns the policy of a row, or every rule that the row breaks.
func rowConsumer(row *registry.Consumer) (*Consumer, []error) {
	if row.AliasOf != "" {
		return &Consumer{aliasOf: row.AliasOf, aliasRemoved: row.AliasRemoved}, nil
	}
	config := rowConfig(row)
	c, errs := newConsumer(&config)
	if !ValidConsumer(row.Name) {
		errs = append(errs, errConsumerName)
	}
	if len(errs) > 0 {
		return nil, errs
	}
	c.retired = row.Retired
	return c, nil
}

func rowConfig(row *registry.Consumer) ConsumerConfig {
	c := ConsumerConfig{
		Name: row.Name, Window: row.Window, Retention: row.Retention,
		LeaseDefault: row.LeaseDefault, LeaseMax: row.LeaseMax, HoldMax: row.HoldMax,
		Hold: row.Hold, AttemptsMax: row.AttemptsMax, OnUnavailable: OnUnavailable(row.OnUnavailable),
		AcceptHoldFailOpen: row.AcceptHoldFailOpen, ResultBytesMax: int(row.ResultBytesMax),
		DigestRequired: row.DigestRequired, AcceptNoCommonScheme: row.AcceptNoCommonScheme,
		Sliding: row.Sliding, GrantTooOld: row.GrantTooOld, EventTimeRequired: row.EventTimeRequired,
		Labels: row.Labels,
	}
	for _, r := range row.Raises {
		c.Raises = append(c.Raises, claim.Raise{At: r.At, From: r.From})
	}
	return c
}

// rowKey converts a key row. An unknown scope, perhaps from a later release, is reported and
// ignored. Any other error makes the key unusable.
func rowKey(row *registry.Key) (k *Key, usable bool, errs []error) {
	k = &Key{ID: row.ID, SecretSHA256: row.Secret, Revoked: row.Revoked != 0}
	if row.Expires != 0 {
		k.ExpiresAt = row.Expires.Std()
	}
	var unknown []error
	for _, name := range row.Scopes {
		s, ok := ParseScope(name)
		if !ok {
			unknown = append(unknown, fmt.Errorf("unknown scope %q is ignored", name))
		}
		k.Scopes |= s
	}
	for _, err := range k.validate() {
		if row.Tenant == 0 && errors.Is(err, errPlatformScope) {
			continue
		}
		errs = append(errs, err)
	}
	if row.Tenant < 0 {
		errs = append(errs, errors.New("the key's tenant ID is negative"))
	}
	return k, len(errs) == 0, append(errs, unknown...)
}
