package config

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// Tenant is one entry of the configuration file's `tenants` list.
type Tenant struct {
	ID        int64            `yaml:"id"`
	Name      string           `yaml:"name"`
	Strict    bool             `yaml:"strict"`
	Default   policyConfig     `yaml:"default"`
	Keys      []keyConfig      `yaml:"keys"`
	Consumers []consumerConfig `yaml:"consumers"`
}

// keyConfig is an API key. `warifu keys new` prints the secret and the matching entry.
type keyConfig struct {
	ID           string    `yaml:"id"`
	SecretSHA256 string    `yaml:"secret_sha256"`
	Scopes       []string  `yaml:"scopes"`
	Revoked      bool      `yaml:"revoked"`
	ExpiresAt    time.Time `yaml:"expires_at"`
}

type consumerConfig struct {
	Name    string       `yaml:"name"`
	Aliases []string     `yaml:"aliases"`
	Labels  []string     `yaml:"labels"`
	Policy  policyConfig `yaml:",inline"`
}

// policyConfig uses the same field names as the API's Policy message.
type policyConfig struct {
	OnLeaseLoss          string        `yaml:"on_lease_loss"`
	OnUnavailable        string        `yaml:"on_unavailable"`
	AcceptHoldFailOpen   bool          `yaml:"accept_hold_fail_open"`
	RedeliveryWindow     time.Duration `yaml:"redelivery_window"`
	Retention            time.Duration `yaml:"retention"`
	RetentionRaisedAt    time.Time     `yaml:"retention_raised_at"`
	RetentionRaisedFrom  time.Duration `yaml:"retention_raised_from"`
	LeaseDefault         time.Duration `yaml:"lease_default"`
	LeaseMax             time.Duration `yaml:"lease_max"`
	HoldMax              time.Duration `yaml:"hold_max"`
	AttemptsMax          uint32        `yaml:"attempts_max"`
	ResultBytesMax       int           `yaml:"result_bytes_max" unit:"bytes"`
	DigestRequired       bool          `yaml:"digest_required"`
	AcceptNoCommonScheme bool          `yaml:"accept_no_common_scheme"`
	Sliding              bool          `yaml:"sliding"`
	OnTooOld             string        `yaml:"on_too_old"`
	EventTimeRequired    bool          `yaml:"event_time_required"`
}

// TenantTable validates the tenants of the configuration file and builds their
// lookup table. It reports all syntax errors together, or else all rule
// violations.
func TenantTable(configured []Tenant) (*tenant.Table, error) {
	var built []tenant.Config
	var errs []error
	for i := range configured {
		t, err := configured[i].build()
		if err != nil {
			errs = append(errs, fmt.Errorf("tenant %q: %w", configured[i].Name, err))
		}
		built = append(built, t)
	}
	if err := errors.Join(errs...); err != nil {
		return nil, exit.With(exit.Usage, fmt.Errorf("configuration: %w", err))
	}
	table, err := tenant.NewTable(built)
	if err != nil {
		return nil, exit.With(exit.Usage, fmt.Errorf("configuration: %w", err))
	}
	return table, nil
}

func (c *Tenant) build() (tenant.Config, error) {
	out := tenant.Config{ID: claim.TenantID(c.ID), Name: c.Name, Strict: c.Strict}
	var errs []error
	var err error
	if out.Default, err = c.Default.build(""); err != nil {
		errs = append(errs, fmt.Errorf("default: %w", err))
	}
	for i := range c.Keys {
		k, err := c.Keys[i].build()
		if err != nil {
			errs = append(errs, fmt.Errorf("key %q: %w", c.Keys[i].ID, err))
		}
		out.Keys = append(out.Keys, k)
	}
	for i := range c.Consumers {
		cc, err := c.Consumers[i].Policy.build(c.Consumers[i].Name)
		if err != nil {
			errs = append(errs, fmt.Errorf("consumer %q: %w", c.Consumers[i].Name, err))
		}
		cc.Aliases, cc.Labels = c.Consumers[i].Aliases, c.Consumers[i].Labels
		out.Consumers = append(out.Consumers, cc)
	}
	return out, errors.Join(errs...)
}

func (k *keyConfig) build() (tenant.Key, error) {
	out := tenant.Key{ID: k.ID, Revoked: k.Revoked, ExpiresAt: k.ExpiresAt}
	sum, err := hex.DecodeString(k.SecretSHA256)
	if err != nil || len(sum) != sha256.Size {
		return out, errors.New("secret_sha256 must be 64 hexadecimal digits; 'warifu keys new' prints it")
	}
	copy(out.SecretSHA256[:], sum)
	for _, name := range k.Scopes {
		scope, ok := tenant.ParseScope(strings.ToLower(name))
		if !ok {
			return out, fmt.Errorf("unknown scope %q; use a scope such as claim or read", name)
		}
		out.Scopes |= scope
	}
	return out, nil
}

func (p *policyConfig) build(name string) (tenant.ConsumerConfig, error) {
	out := tenant.ConsumerConfig{
		Name: name, Window: p.RedeliveryWindow, Retention: p.Retention,
		RetentionRaisedAt: p.RetentionRaisedAt, RetentionRaisedFrom: p.RetentionRaisedFrom,
		LeaseDefault: p.LeaseDefault, LeaseMax: p.LeaseMax, HoldMax: p.HoldMax,
		AttemptsMax: p.AttemptsMax, AcceptHoldFailOpen: p.AcceptHoldFailOpen,
		ResultBytesMax: p.ResultBytesMax, DigestRequired: p.DigestRequired,
		AcceptNoCommonScheme: p.AcceptNoCommonScheme, Sliding: p.Sliding, EventTimeRequired: p.EventTimeRequired,
	}
	enums, err := cmdline.PolicyEnums{OnLeaseLoss: p.OnLeaseLoss, OnUnavailable: p.OnUnavailable, OnTooOld: p.OnTooOld}.Canonical()
	out.Hold, out.GrantTooOld = enums.OnLeaseLoss == "HOLD", enums.OnTooOld == "GRANT"
	if enums.OnUnavailable == "FAIL_OPEN" {
		out.OnUnavailable = tenant.FailOpen
	}
	return out, err
}
