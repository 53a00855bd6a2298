package admin

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"
	"uuid"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// A registry write is tried up to applyTriesMax times. The delay between tries starts at
	// applyBackoff and doubles.
	applyTriesMax = 4
	applyBackoff  = 50 * time.Millisecond
)

const (
	limitReason          = "1-1024 bytes that explain the change for the audit log"
	limitChangeID        = "a UUID, or empty"
	limitExpectedVersion = "the version that you last read"
)

func validateChange(c *warifuv1.Change, versionRequired bool) error {
	if n := len(c.GetReason()); n == 0 || n > registry.TextBytesMax {
		return fault.Invalid("change.reason", limitReason)
	}
	if c.GetExpectedVersion() < 0 || versionRequired && c.GetExpectedVersion() == 0 {
		return fault.Invalid("change.expected_version", limitExpectedVersion)
	}
	if c.GetChangeId() == "" {
		return nil
	}
	if parsed, err := uuid.Parse(c.GetChangeId()); err != nil || parsed == uuid.Nil() {
		return fault.Invalid("change.change_id", limitChangeID)
	}
	return nil
}

// changeRequest is any request that modifies state.
type changeRequest interface {
	proto.Message
	GetChange() *warifuv1.Change
}

// changeID returns the registry's idempotency key for a request. It hashes the caller's change_id
// with the tenant, method and body, so only an exact retry gets the same key. Without a change_id,
// the key is random.
func (actor *caller) changeID(m changeRequest) registry.ID {
	given := m.GetChange().GetChangeId()
	body, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if given == "" || err != nil { // marshalling a decoded request should not fail
		return registry.NewID()
	}
	h := sha256.New()
	h.Write(fmt.Appendf(nil, "%d %s %s ", actor.tenantID(), actor.call.Method.Name, given))
	h.Write(body)
	return registry.ID(h.Sum(nil)[:len(registry.ID{})])
}

// auditEntry describes a change with the object's old and new values. The old value is nil for a
// creation, and the new value is nil for a deletion.
func (actor *caller) auditEntry(action, target string, c *warifuv1.Change, before, after proto.Message) registry.AuditEntry {
	return registry.AuditEntry{
		Tenant: actor.tenantID(), Actor: actor.call.Actor(), Action: action, Target: target,
		Reason: c.GetReason(), RequestID: actor.call.RequestID, Before: auditJSON(before), After: auditJSON(after),
	}
}

func auditJSON(m proto.Message) []byte {
	if m == nil || !m.ProtoReflect().IsValid() {
		return nil
	}
	doc, err := protojson.Marshal(m)
	if err != nil { // should not happen, because the server built m
		return nil
	}
	return doc
}

// apply writes a change and refreshes this server's tenant and key cache. It retries outages and
// unknown outcomes, which is safe because the registry applies each change ID once.
func (a *Admin) apply(ctx context.Context, c registry.Change) error {
	pause, unknown := applyBackoff, false
	for try := 1; ; try++ {
		_, err := a.cfg.Registry.Apply(ctx, c)
		if err == nil {
			break
		}
		if unknown = unknown || errors.Is(err, storage.ErrUnknown); unknown { // an earlier try may have committed
			err = fmt.Errorf("%w: %w", storage.ErrUnknown, err)
		}
		retry := errors.Is(err, storage.ErrUnknown) || errors.Is(err, storage.ErrUnavailable)
		if !retry || try == applyTriesMax || a.cfg.Pause(ctx, pause) != nil {
			return err
		}
		pause *= 2
	}
	if err := a.cfg.Refresh(ctx); err != nil {
		a.cfg.Logger.WarnContext(ctx, "change saved, but reloading tenants and keys failed; this server will apply it at the next reload", "error", err)
	}
	return nil
}

// checkVersion compares the expected version with the stored one. Handlers use it where the
// registry cannot make that check, such as in dry runs.
func checkVersion(c *warifuv1.Change, version int64) error {
	if c.GetExpectedVersion() == version {
		return nil
	}
	return fault.New(warifuv1.Reason_REASON_CONFLICT,
		fmt.Sprintf("expected version %d, but found %d; nothing was applied; read the current version and retry", c.GetExpectedVersion(), version))
}

// writeAuditEntry audits an action that is not a registry change, and so cannot commit together
// with its entry. Call it before the action, so that no action goes unrecorded.
func (a *Admin) writeAuditEntry(ctx context.Context, actor *caller, action, target string, m changeRequest, before proto.Message) error {
	entry := actor.auditEntry(action, target, m.GetChange(), before, nil)
	if err := a.apply(ctx, registry.Change{ID: actor.changeID(m), Audit: []registry.AuditEntry{entry}}); err != nil {
		return writeFault(err)
	}
	return nil
}
