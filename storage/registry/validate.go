package registry

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

// Limits on data keys, which encrypt stored results. A tenant's or consumer's row holds them
// wrapped (encrypted by a key-encryption key), and must fit in DocumentMax.
const (
	DataKeysMax     = 32
	WrappedBytesMax = 512
)

func (t *Tenant) check() error {
	if t.State < TenantActive || t.State > TenantDeleted {
		return invalid("tenant.state", "has the unknown value %d", t.State)
	}
	for _, n := range []int64{
		t.RequestsPerSecond, t.ItemsPerSecond, t.LiveLeasesMax, t.KeysMax, t.BytesMax, t.InDoubtMax,
	} {
		if n < 0 {
			return invalid("tenant.limits", "must not be negative, got %d", n)
		}
	}
	return cmp.Or(
		checkTenant("tenant.id", t.ID, 1), checkName("tenant.name", t.Name), checkText("tenant.note", t.Note, TextBytesMax),
		checkDataKeys("tenant.data_keys", t.DataKeys),
	)
}

func (c *Consumer) check() error {
	for _, d := range []time.Duration{c.Window, c.Retention, c.HoldMax, c.LeaseDefault, c.LeaseMax} {
		if d < 0 {
			return invalid("consumer", "has the invalid duration %v", d)
		}
	}
	if len(c.Raises) > RaisesMax {
		return invalid("consumer.raises", "has %d entries; the limit is %d", len(c.Raises), RaisesMax)
	}
	for i := 1; i < len(c.Raises); i++ {
		if c.Raises[i].At < c.Raises[i-1].At {
			return invalid("consumer.raises", "must be ordered oldest first")
		}
	}
	if err := CheckLabels(c.Labels); err != nil {
		return invalid("consumer.labels", "are invalid: %v", err)
	}
	if !slices.IsSorted(c.Labels) {
		return invalid("consumer.labels", "must be sorted")
	}
	return cmp.Or(
		checkTenant("consumer.tenant", c.Tenant, 1), checkName("consumer.name", c.Name), checkText("consumer.note", c.Note, TextBytesMax),
		checkDataKeys("consumer.data_keys", c.DataKeys), checkChars("consumer.alias_of", c.AliasOf),
	)
}

func checkDataKeys(field string, keys []DataKey) error {
	if len(keys) > DataKeysMax {
		return invalid(field, "has %d entries; the limit is %d", len(keys), DataKeysMax)
	}
	for i := range keys {
		k := &keys[i]
		same := func(o DataKey) bool { return o.ID == k.ID }
		switch {
		case k.ID == 0 || slices.ContainsFunc(keys[:i], same):
			return invalid(field, "has the ID %d, which is zero or repeated", k.ID)
		case k.Created < 0 || k.Shredded < 0:
			return invalid(field, "has a time before 1970")
		case k.Shredded != 0 && len(k.Wrapped) != 0:
			return invalid(field, "still has key material for the shredded key %d", k.ID)
		case k.Shredded == 0 && (len(k.Wrapped) == 0 || len(k.Wrapped) > WrappedBytesMax):
			return invalid(field, "has a wrapped key of %d bytes; it must have 1 to %d", len(k.Wrapped), WrappedBytesMax)
		case k.Shredded != 0 && k.KEK == "":
			continue
		}
		if err := checkKind(field+".kek", k.KEK); err != nil {
			return err
		}
	}
	return nil
}

// KeepsDataKeys rejects a write that drops a live data key or revives one that was shredded
// (destroyed on purpose). Otherwise a caller that builds a row from scratch would lose its keys by
// accident. Rewrapping and shredding are allowed. The arguments are the row before and after the
// write. Each may be nil, a tombstone or a row of any kind.
func KeepsDataKeys(old, next *Stored) error {
	before, err := dataKeysOf(old)
	if err != nil || len(before) == 0 {
		return err
	}
	if next == nil || next.Deleted {
		return nil // deleting a row is explicit and audited
	}
	after, err := dataKeysOf(next)
	if err != nil {
		return err
	}
	for _, k := range before {
		at := slices.IndexFunc(after, func(o DataKey) bool { return o.ID == k.ID })
		switch {
		case at < 0 && k.Shredded == 0:
			return invalid(next.Ref.String(), "would lose data key %d, which was not shredded", k.ID)
		case at >= 0 && k.Shredded != 0 && after[at].Shredded == 0:
			return invalid(next.Ref.String(), "would restore data key %d, which was shredded", k.ID)
		}
	}
	return nil
}

func dataKeysOf(s *Stored) ([]DataKey, error) {
	if s == nil || s.Deleted || s.Ref.Kind != KindTenant && s.Ref.Kind != KindConsumer {
		return nil, nil
	}
	var doc struct {
		DataKeys []DataKey `json:"data_keys"`
	}
	if err := json.Unmarshal(s.Doc, &doc); err != nil {
		return nil, fmt.Errorf("%w: data keys of %s: %w", ErrDocument, s.Ref, err)
	}
	return doc.DataKeys, nil
}

func (k *Key) check() error {
	if len(k.Scopes) > ScopesMax {
		return invalid("key.scopes", "has %d entries; the limit is %d", len(k.Scopes), ScopesMax)
	}
	for _, s := range k.Scopes {
		if err := checkText("key.scopes", s, KindCharsMax); err != nil {
			return err
		}
	}
	return cmp.Or(
		checkName("key.id", k.ID), checkTenant("key.tenant", k.Tenant, 0),
		checkText("key.consumer_prefix", k.ConsumerPrefix, NameCharsMax), checkText("key.note", k.Note, TextBytesMax),
	)
}

func (f *Finding) check() error {
	if f.State < FindingOpen || f.State > FindingResolved {
		return invalid("finding.state", "has the unknown value %d", f.State)
	}
	if f.ID == (ID{}) {
		return invalid("finding.id", "is missing")
	}
	return cmp.Or(
		checkTenant("finding.tenant", f.Tenant, 0), checkKind("finding.kind", f.Kind),
		checkText("finding.consumer", f.Consumer, NameCharsMax), checkText("finding.event_id", f.EventID, eventIDBytesMax),
		checkText("finding.assignee", f.Assignee, TextBytesMax), checkJSON("finding.details", f.Details),
	)
}

func (j *Job) check() error {
	if j.State < JobPending || j.State > JobCancelled {
		return invalid("job.state", "has the unknown value %d", j.State)
	}
	if j.ID == (ID{}) {
		return invalid("job.id", "is missing")
	}
	return cmp.Or(
		checkTenant("job.tenant", j.Tenant, 0), checkKind("job.kind", j.Kind),
		checkText("job.error", j.Error, TextBytesMax), checkJSON("job.params", j.Params),
	)
}

func (e *AuditEntry) check() error {
	if e.Actor == "" || e.Action == "" {
		return invalid("audit", "requires an actor and an action")
	}
	for field, text := range map[string]string{
		"actor": e.Actor, "action": e.Action, "target": e.Target, "reason": e.Reason, "request_id": e.RequestID,
	} {
		if err := checkText("audit."+field, text, TextBytesMax); err != nil {
			return err
		}
	}
	return cmp.Or(
		checkTenant("audit.tenant", e.Tenant, 0), checkJSON("audit.before", e.Before), checkJSON("audit.after", e.After),
		checkAudited("audit.before", e.Before), checkAudited("audit.after", e.After),
	)
}

// checkAudited keeps wrapped keys out of the audit log. Callers must first strip them by calling
// AuditedKeys. A JSON string that merely mentions "wrapped_key" passes, because its
// quotes are escaped.
func checkAudited(field string, doc json.RawMessage) error {
	var compact bytes.Buffer
	if len(doc) > 0 && json.Compact(&compact, doc) == nil && bytes.Contains(compact.Bytes(), []byte(`"wrapped_key":`)) {
		return invalid(field, "must not contain a wrapped key")
	}
	return nil
}
