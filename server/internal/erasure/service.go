// Package erasure implements warifu.v1.ErasureService, which removes one event from the store.
//
// An erasure has two passes. The call forgets the record and deletes everything else that names the
// event, except for audit entries, which it redacts. A job repeats that later, to catch what servers
// still held in buffers and journals. A recent record stays as a tombstone in between, so that the
// next fencing token is larger even if the clock steps back.
package erasure

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/auditredact"
	"github.com/warifu/warifu/server/internal/deliveries"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/repeats"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// action is the name of an erasure in the audit log, and the kind of its job.
const action = "claim.erase"

const warning = "an erased event counts as new: if it is delivered again, it runs again"

var errUnsupported = fault.New(warifuv1.Reason_REASON_PRECONDITION, "this server's store cannot erase events")

// Config holds the dependencies of a Service. Each is required unless marked optional.
type Config struct {
	Store      storage.Store
	Eraser     storage.Eraser // optional, but erasures are rejected without it
	Registry   registry.Registry
	Directory  *tenant.Directory
	Deliveries *deliveries.Log
	Repeats    *repeats.Meter
	Quotas     *quota.Quotas // optional
	Pause      func(context.Context, time.Duration) error
	Logger     *slog.Logger
}

// Service implements warifuv1connect.ErasureServiceHandler.
type Service struct{ cfg Config }

// New returns a Service. Erasures finish only while Run is running on some server.
func New(cfg Config) *Service { return &Service{cfg} }

// EraseEvent runs the first pass of an erasure and schedules the second.
func (s *Service) EraseEvent(ctx context.Context, m *warifuv1.EraseEventRequest) (*warifuv1.EraseEventResponse, error) {
	actor, err := wire.ResolveActor(ctx, s.cfg.Directory, m.GetTenant())
	if err != nil {
		return nil, err
	}
	key, f := validate(actor, m)
	if f != nil {
		return nil, f
	}
	if s.cfg.Eraser == nil {
		return nil, errUnsupported
	}
	found, err := only(s.cfg.Store.Get(ctx, []claim.Key{key}))
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	if err := checkRecord(found, m); err != nil {
		return nil, err
	}
	res := &warifuv1.EraseEventResponse{State: wire.State(found.Record.Effective(found.Now)), Fence: int64(found.Record.Fence), Warning: warning}
	e := &event{Tenant: key.Tenant, Consumer: key.Consumer, EventID: key.EventID, Fence: found.Record.Fence}
	if found.Record.State == claim.Absent || !m.GetDryRun() {
		if res.TracesFound, err = s.survey(ctx, e, &found.Record); err != nil {
			return nil, apierr.ForRead(err)
		}
	}
	if m.GetDryRun() {
		return res, nil
	}
	entry := e.auditEntry(action)
	entry.Actor, entry.Reason, entry.RequestID = actor.Call.Actor(), e.audited(claim.Never).Reason(m.GetReason()), actor.Call.RequestID
	if err := s.forget(ctx, found, entry); err != nil {
		return nil, err
	}
	if res.JobId, err = s.schedule(ctx, e); err == nil {
		_, err = s.cfg.Eraser.EraseRecord(ctx, key, e.Fence)
	}
	if err == nil {
		err = errors.Join(s.eraseTraces(ctx, e, claim.Never), s.recentAudit(e.Tenant).Redact(ctx, e.audited(claim.Never)))
	}
	if err != nil {
		return nil, fault.New(warifuv1.Reason_REASON_OUTCOME_UNKNOWN, "the event is only partly erased; retry the request").WithCause(err)
	}
	return res, nil
}

// survey sets the event's references. If there is no record, it reports whether anything else names
// the event.
func (s *Service) survey(ctx context.Context, e *event, rec *claim.Record) (tracesFound bool, err error) {
	audited := e.audited(claim.Never)
	audited.AddReference(rec.Description().Reference)
	inAudit, err := s.recentAudit(e.Tenant).Find(ctx, audited)
	e.References = audited.References
	switch {
	case err != nil, rec.State != claim.Absent:
		return false, err
	case inAudit:
		return true, nil
	}
	return s.hasTraces(ctx, e)
}

func (s *Service) recentAudit(id claim.TenantID) auditredact.Log {
	return auditredact.Log{Registry: s.cfg.Registry, Tenant: id, PagesMax: callAuditPagesMax}
}

func validate(actor *wire.Actor, m *warifuv1.EraseEventRequest) (claim.Key, *fault.Fault) {
	check := &wire.Validator{Tenant: actor.Tenant, Principal: actor.Call.Principal, PostGrant: true}
	key, f := check.Key(m.GetConsumer(), m.GetEventId())
	switch n := len(m.GetReason()); {
	case f != nil:
		return key, f
	case n == 0 && !m.GetDryRun(), n > registry.TextBytesMax:
		return key, fault.Invalid("reason", "1-1024 bytes that explain the change for the audit log")
	case m.GetExpectedFence() < 0:
		return key, fault.Invalid("expected_fence", "the fencing token that a dry run returned")
	}
	actor.Call.About(key.Consumer, key.EventID)
	return key, nil
}

// checkRecord returns an error if the request must not erase the record.
func checkRecord(found *storage.Found, m *warifuv1.EraseEventRequest) error {
	rec, expected := &found.Record, claim.Fence(m.GetExpectedFence())
	switch {
	case rec.Live(found.Now):
		return fault.New(warifuv1.Reason_REASON_PRECONDITION, fmt.Sprintf(
			"a worker holds the lease until %s; nothing was erased; retry when it has finished", rec.LeaseUntil.Std().Format(time.RFC3339)))
	case rec.State == claim.Absent, rec.Fence == expected, m.GetDryRun() && expected == 0:
		return nil
	}
	return apierr.Conflict(found)
}

// forget writes the audit entry, and then drops the record's result and history unless the record
// has changed. A failure gets a second entry.
func (s *Service) forget(ctx context.Context, found *storage.Found, entry registry.AuditEntry) error {
	if err := s.apply(ctx, registry.Change{Audit: []registry.AuditEntry{entry}}); err != nil {
		return apierr.ForRead(err)
	}
	rec := &found.Record
	if rec.State == claim.Absent || rec.State == claim.Forgotten {
		return nil
	}
	swap := claim.NewSwap(claim.Forget, rec, nil)
	swap.History = rec.ErasedHistory(found.Now)
	after, err := only(s.cfg.Store.Replace(ctx, []claim.Swap{swap}))
	switch {
	case errors.Is(err, storage.ErrUnknown):
		entry.Action, err = action+".unknown", apierr.ForWrite(err)
	case err != nil:
		entry.Action, err = action+".missed", apierr.ForWrite(err)
	case after.Record.State != claim.Forgotten || after.Record.Fence != rec.Fence:
		entry.Action, err = action+".missed", apierr.Conflict(after)
	default:
		if s.cfg.Quotas != nil && after.Applied && rec.Effective(found.Now) == claim.InDoubt {
			s.cfg.Quotas.Note(rec.Key.Tenant, quota.Delta{InDoubt: -1})
		}
		return nil
	}
	if err := s.apply(ctx, registry.Change{Audit: []registry.AuditEntry{entry}}); err != nil {
		s.cfg.Logger.WarnContext(ctx, "cannot record a failed erasure in the audit log", "error", err)
	}
	return err
}

func (s *Service) apply(ctx context.Context, c registry.Change) error {
	c.ID = registry.NewID()
	_, err := leasejob.Apply(ctx, s.cfg.Registry, s.cfg.Pause, c)
	return err
}

// only unpacks the result of a store call with one item.
func only(found []storage.Found, err error) (*storage.Found, error) {
	if err != nil {
		return nil, err
	}
	return &found[0], found[0].Err
}
