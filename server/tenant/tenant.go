// Package tenant is the in-memory cache of tenants, API keys and consumer policies.
//
// Requests read an immutable [Table]. A [Directory] holds the current table and swaps it
// atomically, so requests never wait for the store or see a partial change.
//
// Tenants come from the configuration file or from the registry. [NewTable] validates the file's
// tenants, and rejects the whole file on any error. A [Syncer] polls the registry about once a
// second. It logs and skips invalid rows, so that one tenant's row cannot affect the others.
//
// A server runs one Syncer and uses its Ready method as a readiness check. An API call that changes
// the registry calls [Syncer.Refresh] before it responds, so that the change is visible at once.
package tenant

import (
	"errors"
	"fmt"
	"iter"

	"github.com/warifu/warifu/internal/cowmap"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Errors of Tenant.Consumer.
var (
	// ErrUnknownConsumer means that the consumer is not declared, and the tenant is strict: it
	// accepts only declared consumers. Declare it, or correct the name.
	ErrUnknownConsumer = errors.New("the tenant accepts only declared consumers")
	// ErrRemovedAlias means that the name was an alias. As a separate consumer, it would run the
	// completed events of the other one again.
	ErrRemovedAlias = errors.New("the consumer name is a removed alias")
	// ErrFaultyConsumer means that the consumer's stored policy is invalid. Claims fail until it is
	// corrected, because falling back to another policy would be unsafe.
	ErrFaultyConsumer = errors.New("the consumer's stored policy is invalid")
)

// NameCharsMax bounds the names of configured tenants, and key IDs.
const NameCharsMax = 64

// Config describes a tenant in the configuration file.
type Config struct {
	// ID isolates the tenant in the store: positive, unique, and never reused,
	// not even for a tenant of the same name.
	ID claim.TenantID
	// Name is unique, and 1-64 characters of [A-Za-z0-9._-].
	Name string
	// Strict refuses consumers that are not declared. Otherwise they get Default.
	Strict bool
	// Default is the policy of undeclared consumers; Name and Labels stay empty. The
	// zero value: window 24 h, retention 48 h, lease 30 s, REGRANT, FAIL_CLOSED.
	Default   ConsumerConfig
	Consumers []ConsumerConfig
	Keys      []Key
}

// Tenant holds one tenant's settings and consumer policies. It is immutable.
type Tenant struct {
	ID     claim.TenantID
	Name   string
	Strict bool
	// State is never TenantDeleted, because deleted tenants are not cached. Tenants from the
	// configuration file are always active.
	State registry.TenantState
	// Limits are the quotas; 0 is the installation's default.
	Limits registry.Limits
	// Version is the registry row's version, or 0 for a tenant from the configuration file.
	Version int64
	// Webhook receives the tenant's claims in doubt. It may be nil.
	Webhook *registry.Webhook

	fallback  *Consumer
	consumers cowmap.Map[string, *Consumer] // a nil value marks an invalid row
	groups    map[string]Scope              // the group bindings, by groupHash

	storedNames cowmap.Map[string, string]   // by alias
	aliases     cowmap.Map[string, []string] // by stored name
	// removedAliases has the stored name that each removed alias stood for.
	removedAliases cowmap.Map[string, string]

	marks []string // the IDs of the restore marks that the policies reflect; nil unless a Syncer loaded them
}

// Basis returns what the store must check for a request that names this consumer. It is nil unless
// the tenant comes from a Syncer.
func (t *Tenant) Basis(name string) *claim.Basis {
	switch {
	case t.marks == nil:
		return nil
	case t.Version == 0:
		return &claim.Basis{Marks: t.marks}
	}
	return &claim.Basis{Marks: t.marks, Consumer: name}
}

// Suspended reports whether new claims are rejected. A suspended tenant can still read, and finish
// granted work.
func (t *Tenant) Suspended() bool { return t.State == registry.TenantSuspended }

// acceptsKeys is false if t is nil.
func (t *Tenant) acceptsKeys() bool {
	return t != nil && (t.State == registry.TenantActive || t.State == registry.TenantSuspended)
}

// Consumer returns a consumer's effective policy and whether the consumer is declared. An
// undeclared consumer gets the default policy, or ErrUnknownConsumer if the tenant is strict. An
// invalid policy yields ErrFaultyConsumer, and a removed alias ErrRemovedAlias. It does not allocate.
func (t *Tenant) Consumer(name string) (c *Consumer, declared bool, err error) {
	if c, ok := t.consumers.Lookup(t.StoredName(name)); ok {
		if c == nil {
			return nil, true, ErrFaultyConsumer
		}
		if !c.retired {
			return c, true, nil
		}
		if !t.Strict {
			return c, false, nil
		}
	}
	if _, removed := t.removedAliases.Lookup(name); removed {
		return nil, false, ErrRemovedAlias
	}
	if t.Strict {
		return nil, false, ErrUnknownConsumer
	}
	return t.fallback, false, nil
}

// ConsumerNames returns the consumers that have a policy, in no order.
func (t *Tenant) ConsumerNames() iter.Seq[string] { return t.consumers.Keys() }

// Fallback returns the policy for undeclared consumers, even if the tenant is strict.
func (t *Tenant) Fallback() *Consumer { return t.fallback }

// Table holds all tenants and credentials. It is immutable.
type Table struct {
	tenants cowmap.Map[string, *Tenant]
	byID    cowmap.Map[claim.TenantID, *Tenant]
	keys    cowmap.Map[string, *credential]
	// restored describes the last restore from a backup, which the policies already reflect.
	restored Restored
}

// NewTable validates the configurations and builds a table. It returns all errors joined.
func NewTable(configs []Config) (*Table, error) {
	t := &Table{}
	var allErrs []error
	for i := range configs {
		c := &configs[i]
		if err := c.validateIdentity(i); err != nil {
			allErrs = append(allErrs, err)
			continue
		}
		if other, taken := t.byID.Lookup(c.ID); taken {
			allErrs = append(allErrs, fmt.Errorf("tenant %q: id %d is already used by tenant %q", c.Name, c.ID, other.Name))
		}
		if _, taken := t.tenants.Lookup(c.Name); taken {
			allErrs = append(allErrs, fmt.Errorf("tenant %q is configured twice", c.Name))
		}
		built, errs := c.build()
		allErrs = append(allErrs, errs...)
		allErrs = append(allErrs, t.addKeys(c)...)
		t.tenants.Set(c.Name, built)
		t.byID.Set(c.ID, built)
	}
	if err := errors.Join(allErrs...); err != nil {
		return nil, err
	}
	return t, nil
}

// Tenant returns the tenant of that name.
func (t *Table) Tenant(name string) (*Tenant, bool) {
	return t.tenants.Lookup(name)
}

// TenantByID returns the tenant with that ID.
func (t *Table) TenantByID(id claim.TenantID) (*Tenant, bool) {
	return t.byID.Lookup(id)
}

// Tenants returns all tenants in no order, including those that are being deleted.
func (t *Table) Tenants() iter.Seq[*Tenant] { return t.byID.Values() }

// FailsOpen reports whether any consumer has the failure policy FailOpen.
func (t *Table) FailsOpen() bool {
	for owner := range t.byID.Values() {
		for c := range owner.consumers.Values() {
			if c != nil && c.OnUnavailable == FailOpen {
				return true
			}
		}
	}
	return false
}

// Writable reports whether background work may store data for a tenant. Data written
// for a tenant that is being deleted might never be purged.
func (t *Table) Writable(id claim.TenantID) bool {
	found, ok := t.byID.Lookup(id)
	return ok && found.State != registry.TenantDeleting
}

// KeyName returns the note of an API key, which serves as its name. It is empty
// unless the key belongs to the tenant.
func (t *Table) KeyName(tenant claim.TenantID, keyID string) string {
	if c := t.keys.Get(keyID); c != nil && c.tenant != 0 && c.tenant == tenant {
		return c.note
	}
	return ""
}

func (c *Config) validateIdentity(i int) error {
	switch {
	case !ValidName(c.Name):
		return fmt.Errorf("tenants[%d]: name %q must be 1-%d characters of [A-Za-z0-9._-]", i, c.Name, NameCharsMax)
	case c.ID <= 0:
		return fmt.Errorf("tenant %q: id %d must be positive", c.Name, c.ID)
	}
	return nil
}

func (c *Config) build() (*Tenant, []error) {
	t := &Tenant{
		ID: c.ID, Name: c.Name, Strict: c.Strict, State: registry.TenantActive,
	}
	var allErrs []error
	addErrs := func(subject string, errs []error) {
		for _, err := range errs {
			allErrs = append(allErrs, fmt.Errorf("tenant %q: %s: %w", c.Name, subject, err))
		}
	}
	var errs []error
	t.fallback, errs = newConsumer(&c.Default)
	if c.Default.Name != "" || len(c.Default.Labels) > 0 {
		errs = append(errs, errors.New("the default policy must not have a name or labels"))
	}
	addErrs("default policy", errs)
	for i := range c.Consumers {
		cc := &c.Consumers[i]
		subject := fmt.Sprintf("consumer %q", cc.Name)
		if !ValidConsumer(cc.Name) {
			addErrs(subject, []error{errConsumerName})
		}
		if _, twice := t.consumers.Lookup(cc.Name); twice {
			addErrs(subject, []error{errors.New("is declared twice")})
		}
		built, errs := newConsumer(cc)
		addErrs(subject, errs)
		t.consumers.Set(cc.Name, built)
	}
	for i := range c.Consumers {
		addErrs(fmt.Sprintf("consumer %q", c.Consumers[i].Name), t.addConfiguredAliases(&c.Consumers[i]))
	}
	return t, allErrs
}

func (t *Table) addKeys(c *Config) []error {
	var errs []error
	for i := range c.Keys {
		k := &c.Keys[i]
		subject := fmt.Sprintf("tenant %q: key %q", c.Name, k.ID)
		if _, taken := t.keys.Lookup(k.ID); taken {
			errs = append(errs, fmt.Errorf("%s: this key ID is configured twice", subject))
		}
		for _, err := range k.validate() {
			errs = append(errs, fmt.Errorf("%s: %w", subject, err))
		}
		t.keys.Set(k.ID, newCredential(k, c.ID))
	}
	return errs
}

// ValidName reports whether s is 1-64 characters of [A-Za-z0-9._-].
func ValidName(s string) bool {
	if s == "" || len(s) > NameCharsMax {
		return false
	}
	for i := range len(s) {
		if !nameChar(s[i]) {
			return false
		}
	}
	return true
}

var errConsumerName = fmt.Errorf("name must be 1-%d characters of [A-Za-z0-9._/-]", claim.ConsumerCharsMax)

// ValidConsumer reports whether name is 1-128 characters of [A-Za-z0-9._/-].
func ValidConsumer(name string) bool {
	if name == "" || len(name) > claim.ConsumerCharsMax {
		return false
	}
	for i := range len(name) {
		if !nameChar(name[i]) && name[i] != '/' {
			return false
		}
	}
	return true
}

func nameChar(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '.' || c == '_' || c == '-'
}
