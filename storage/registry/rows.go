package registry

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// ID identifies a finding, a job or a change (one atomic write to the registry).
type ID [16]byte

// NewID returns a random ID.
func NewID() (id ID) {
	_, _ = rand.Read(id[:]) // crypto/rand never returns an error
	return id
}

// String returns the ID as 32 hexadecimal digits.
func (i ID) String() string { return hex.EncodeToString(i[:]) }

// MarshalText implements encoding.TextMarshaler.
func (i ID) MarshalText() ([]byte, error) { return []byte(i.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (i *ID) UnmarshalText(text []byte) error { return fromHex(i[:], text) }

// Hash is a SHA-256.
type Hash [32]byte

// MarshalText implements encoding.TextMarshaler.
func (h Hash) MarshalText() ([]byte, error) { return []byte(hex.EncodeToString(h[:])), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (h *Hash) UnmarshalText(text []byte) error { return fromHex(h[:], text) }

func fromHex(dst, text []byte) error {
	if hex.DecodedLen(len(text)) != len(dst) {
		return fmt.Errorf("found %d hexadecimal digits, expected %d", len(text), 2*len(dst))
	}
	_, err := hex.Decode(dst, text)
	return err
}

// Head is the metadata that the store sets on every row. To update a row, pass Version and Unknown
// back unchanged.
type Head struct {
	Version  int64      `json:"-"` // starts at 1 and increases with every write
	Revision Revision   `json:"-"` // the registry-wide change counter at the last write
	Change   ID         `json:"-"` // change ID of the last write
	Created  claim.Time `json:"-"`
	Updated  claim.Time `json:"-"`
	// Deleted marks a tombstone, which keeps only the row's identity.
	Deleted bool `json:"-"`
	// Unknown holds the JSON fields that this release does not know.
	Unknown map[string]json.RawMessage `json:"-"`
}

// TenantState is a tenant's lifecycle state.
type TenantState uint8

// The states of a tenant. TenantDeleting is irreversible, and TenantDeleted frees the name.
const (
	TenantActive TenantState = iota + 1
	TenantSuspended
	TenantDeleting
	TenantDeleted
)

// Tenant is one team's part of an installation.
type Tenant struct {
	Head
	ID    claim.TenantID `json:"id"`
	Name  string         `json:"name"` // unique among tenants that are not deleted
	State TenantState    `json:"state"`
	// StrictConsumers rejects the claims of consumers that were not declared.
	StrictConsumers bool `json:"strict_consumers,omitempty"`
	Limits
	Note string `json:"note,omitempty"`
	// DataKeys encrypt the results of undeclared consumers.
	DataKeys []DataKey `json:"data_keys,omitempty"`
	// GroupBindings are sorted by group.
	GroupBindings []GroupBinding `json:"group_bindings,omitempty"`
	// Webhook is nil if the tenant has none. It must not appear in audit entries.
	Webhook *Webhook `json:"webhook,omitempty"`
}

// PurgedName replaces a tenant's name at the end of its purge.
func PurgedName(id claim.TenantID) string { return fmt.Sprintf("deleted/%d", id) }

// Purged reports whether the tenant is deleted and its name has been erased.
func (t *Tenant) Purged() bool { return t.State == TenantDeleted && t.Name == PurgedName(t.ID) }

// DataKey is a key that encrypts results. Tenant and consumer rows hold a list of them, and new
// results use the last one that is not shredded (destroyed). A shredded key remains as a tombstone,
// to distinguish destroyed results from temporarily unreadable ones.
type DataKey struct {
	ID uint32 `json:"id"` // unique in its row, and never 0
	// Wrapped is the key, encrypted with the key-encryption key named KEK. It is empty after
	// shredding. It must not appear in audit entries: see AuditedKeys.
	Wrapped  []byte     `json:"wrapped_key,omitempty"`
	KEK      string     `json:"kek,omitempty"`
	Created  claim.Time `json:"created_us"`
	Shredded claim.Time `json:"shredded_us,omitempty"` // 0 if not shredded
}

// AuditedKeys returns copies of keys without their key material. The audit log is permanent, so a
// key recorded there could never be shredded.
func AuditedKeys(keys []DataKey) []DataKey {
	if keys == nil {
		return nil
	}
	redacted := make([]DataKey, len(keys))
	for i, k := range keys {
		k.Wrapped = nil
		redacted[i] = k
	}
	return redacted
}

// Limits are a tenant's quotas; 0 is the installation's default.
type Limits struct {
	RequestsPerSecond int64 `json:"requests_per_second,omitempty"`
	ItemsPerSecond    int64 `json:"items_per_second,omitempty"`
	LiveLeasesMax     int64 `json:"live_leases_max,omitempty"`
	KeysMax           int64 `json:"keys_max,omitempty"`  // stored records, not API keys
	BytesMax          int64 `json:"bytes_max,omitempty"` // stored bytes
	InDoubtMax        int64 `json:"in_doubt_max,omitempty"`
}

// OnUnavailable is the failure policy for claims during a store outage.
type OnUnavailable uint8

// The failure policies.
const (
	FailClosed OnUnavailable = iota
	FailOpen
)

// Consumer is one consumer's policy. The store keeps zero values, and readers apply the defaults.
type Consumer struct {
	Head
	Tenant claim.TenantID `json:"tenant"`
	Name   string         `json:"name"`

	Hold           bool          `json:"hold,omitempty"`
	AttemptsMax    uint32        `json:"attempts_max,omitempty"`
	Window         time.Duration `json:"window_ns,omitempty"`
	Retention      time.Duration `json:"retention_ns,omitempty"`
	HoldMax        time.Duration `json:"hold_max_ns,omitempty"`
	ResultBytesMax int32         `json:"result_bytes_max,omitempty"`
	// Sliding makes a duplicate restart the retention. It also applies to existing records.
	Sliding bool `json:"sliding,omitempty"`
	// Raises lists the increases of Retention, oldest first. See claim.History.
	Raises []Raise `json:"raises,omitempty"`

	LeaseDefault time.Duration `json:"lease_default_ns,omitempty"`
	LeaseMax     time.Duration `json:"lease_max_ns,omitempty"`

	OnUnavailable OnUnavailable `json:"on_unavailable,omitempty"`
	// AcceptHoldFailOpen explicitly allows combining Hold with FailOpen.
	AcceptHoldFailOpen bool `json:"accept_hold_fail_open,omitempty"`

	DigestRequired       bool `json:"digest_required,omitempty"`
	AcceptNoCommonScheme bool `json:"accept_no_common_scheme,omitempty"`
	EventTimeRequired    bool `json:"event_time_required,omitempty"`
	// GrantTooOld grants events that are older than the retention, instead of returning TOO_OLD.
	GrantTooOld bool `json:"grant_too_old,omitempty"`

	// Retired means that the consumer is no longer declared. The row remains for its retention
	// history and its shredded keys.
	Retired bool `json:"retired,omitempty"`
	// AliasOf, if set, is the consumer whose records and policy this name refers to.
	AliasOf string `json:"alias_of,omitempty"`
	// AliasRemoved means that the alias accepts no more claims, until the name is declared or added again.
	AliasRemoved bool `json:"alias_removed,omitempty"`

	Note string `json:"note,omitempty"`
	// Labels are sorted tags for use by clients. No decision depends on them.
	Labels []string `json:"labels,omitempty"`
	// DataKeys encrypt the consumer's results. A tombstone with the ID of a tenant key marks that
	// key as shredded for this consumer only.
	DataKeys []DataKey `json:"data_keys,omitempty"`
}

// Raise records when the retention was increased, and its previous value.
type Raise struct {
	At   claim.Time    `json:"at_us"`
	From time.Duration `json:"from_ns"`
}

// Policy returns the settings that are copied to new records.
func (c *Consumer) Policy() claim.Policy {
	return claim.Policy{
		Hold: c.Hold, AttemptsMax: c.AttemptsMax, Window: c.Window, Retention: c.Retention,
		HoldMax: c.HoldMax, ResultBytesMax: c.ResultBytesMax,
	}
}

// Key is an API key; its secret is not stored.
type Key struct {
	Head
	ID     string         `json:"id"`     // unique over all tenants
	Tenant claim.TenantID `json:"tenant"` // 0 for a platform admin key
	Secret Hash           `json:"secret"`
	Scopes []string       `json:"scopes,omitempty"`
	// ConsumerPrefix limits the key to consumers whose names begin with it.
	ConsumerPrefix string     `json:"consumer_prefix,omitempty"`
	Expires        claim.Time `json:"expires_us,omitempty"` // 0: never
	Revoked        claim.Time `json:"revoked_us,omitempty"` // 0 if not revoked
	Note           string     `json:"note,omitempty"`

	// Lifetime is how long a key that replaces this one is valid: positive, LifetimeUnlimited, or 0
	// if it was not recorded. Expires cannot tell, because a rotation shortens it.
	Lifetime time.Duration `json:"lifetime_ns,omitempty"`
	// Origin is the ID of the first key in a chain of rotations, and Rotations is the distance from
	// it. Both are zero in the first key.
	Origin    string `json:"origin,omitempty"`
	Rotations int    `json:"rotations,omitempty"`
	// FirstExpires is the expiry with which the first key was created.
	FirstExpires claim.Time `json:"first_expires_us,omitempty"`
	Rotated      claim.Time `json:"rotated_us,omitempty"` // when a rotation last replaced this key
}

// LifetimeUnlimited is the Lifetime of a key that was created without an expiry.
const LifetimeUnlimited time.Duration = -1

// AuditEntry records an administrative action. The store sets Change, N, Revision and At. It sets
// Err if the entry cannot be decoded, and then only those four fields and Tenant are valid.
type AuditEntry struct {
	Change   ID         `json:"-"`
	N        int        `json:"-"` // index within Change.Audit
	Revision Revision   `json:"-"`
	At       claim.Time `json:"-"`
	Err      error      `json:"-"`
	Doc      []byte     `json:"-"` // the stored document, set by reads even with Err

	Tenant    claim.TenantID  `json:"tenant,omitempty"` // 0 for the platform's log
	Actor     string          `json:"actor"`            // an API key ID or a system component
	Action    string          `json:"action"`
	Target    string          `json:"target,omitempty"`
	Reason    string          `json:"reason,omitempty"`
	RequestID string          `json:"request_id,omitempty"`
	Before    json.RawMessage `json:"before,omitempty"`
	After     json.RawMessage `json:"after,omitempty"`
}

// FindingState is a finding's triage state.
type FindingState uint8

// The states of a finding.
const (
	FindingOpen FindingState = iota + 1
	FindingAssigned
	FindingResolved
)

// Finding is a problem that needs an operator's attention. To avoid duplicates, derive its ID from
// the cause, so that a second report fails with a conflict.
type Finding struct {
	Head
	ID       ID              `json:"id"`
	Tenant   claim.TenantID  `json:"tenant,omitempty"` // 0 for the platform
	Kind     string          `json:"kind"`
	State    FindingState    `json:"state"`
	Consumer string          `json:"consumer,omitempty"` // with EventID, identifies the affected claim
	EventID  string          `json:"event_id,omitempty"`
	Assignee string          `json:"assignee,omitempty"`
	Details  json.RawMessage `json:"details,omitempty"`
}

// JobState is a job's lifecycle state.
type JobState uint8

// The states of a job.
const (
	JobPending JobState = iota + 1
	JobRunning
	JobDone
	JobFailed
	JobCancelled
)

// Job is a resumable administrative task.
type Job struct {
	Head
	ID     ID              `json:"id"`
	Tenant claim.TenantID  `json:"tenant,omitempty"` // 0 for the platform
	Kind   string          `json:"kind"`
	State  JobState        `json:"state"`
	Params json.RawMessage `json:"params,omitempty"`
	Cursor []byte          `json:"cursor,omitempty"`
	Done   int64           `json:"done,omitempty"` // progress towards Total; the unit depends on Kind
	Total  int64           `json:"total,omitempty"`
	Error  string          `json:"error,omitempty"`
}

// Lease assigns background work to one process. It only avoids wasted effort: the work uses
// conditional writes, so it is safe for two holders to overlap.
type Lease struct {
	Name   string
	Owner  string // "" if released
	Fence  claim.Fence
	Until  claim.Time // exclusive
	Cursor []byte
}

// Leases is the result of Registry.Leases.
type Leases struct {
	Now    claim.Time
	Leases []Lease
}
