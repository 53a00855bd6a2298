package admin

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sealed"
)

const (
	// apply makes up to applyTriesMax attempts. The delay starts at applyBackoff and doubles.
	applyTriesMax = 4
	applyBackoff  = 50 * time.Millisecond
)

const (
	limitReason          = "1-1024 bytes that explain the change for the audit log"
	limitChangeID        = "a UUID, or empty"
	limitExpectedVersion = "the version that you last read"
)

// validateChange checks a request's reason, expected version and change ID.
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
	if parsed, err := uuid.Parse(c.GetChangeId()); err != nil || parsed == uuid.Nil {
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
func (w *caller) changeID(m changeRequest) registry.ID {
	given := m.GetChange().GetChangeId()
	body, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if given == "" || err != nil { // marshalling a decoded request should not fail
		return registry.NewID()
	}
	h := sha256.New()
	h.Write(fmt.Appendf(nil, "%d %s %s ", w.tenantID(), w.call.Method.Name, given))
	h.Write(body)
	return registry.ID(h.Sum(nil)[:len(registry.ID{})])
}

// auditEntry describes a change. before is nil for a creation, and after for a deletion.
func (w *caller) auditEntry(action, target string, c *warifuv1.Change, before, after proto.Message) registry.AuditEntry {
	return registry.AuditEntry{
		Tenant: w.tenantID(), Actor: w.call.Actor(), Action: action, Target: target,
		Reason: c.GetReason(), RequestID: w.call.RequestID, Before: auditJSON(before), After: auditJSON(after),
	}
}

// auditJSON encodes m, or returns nil for a nil message.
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
		if unknown = unknown || errors.Is(err, storage.ErrUnknown); unknown { // an earlier attempt may have committed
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

// writeFault maps a failed registry write to an API error.
func writeFault(err error) error {
	var conflict *registry.ConflictError
	var invalid *registry.InvalidError
	switch {
	case errors.Is(err, storage.ErrUnknown):
		return errUnknown.WithCause(err)
	case errors.As(err, &conflict):
		return fault.New(warifuv1.Reason_REASON_CONFLICT,
			"the object already exists or changed after you read it; nothing was applied; read it again and retry").WithCause(err)
	case errors.As(err, &invalid):
		return fault.InvalidBecause(invalid.Field, invalid.Rule).WithCause(err)
	case errors.Is(err, sealed.ErrNoRow):
		return errNoConsumer
	case errors.Is(err, sealed.ErrKeysFull):
		return fault.New(warifuv1.Reason_REASON_PRECONDITION, "the limit on data keys has been reached; shred stored results first").WithCause(err)
	}
	return readFault(err)
}

var errUnknown = fault.New(warifuv1.Reason_REASON_OUTCOME_UNKNOWN,
	"the change may or may not have been applied; retry with the same change_id, or check the current state")

// afterCommit wraps the read that follows a committed change. It replaces a read error with
// OUTCOME_UNKNOWN, so that the client does not conclude that nothing was applied.
func afterCommit[M any](m M, err error) (M, error) {
	if err == nil {
		return m, nil
	}
	var none M
	return none, fault.New(warifuv1.Reason_REASON_OUTCOME_UNKNOWN, "the change was applied, but reading it back failed; check the current state").WithCause(err)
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
