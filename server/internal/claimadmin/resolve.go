package claimadmin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// bulkMax limits the claims per ResolveClaims call, so that their audit entries fit in one write.
const bulkMax = 100

const (
	limitReason     = "1-1024 bytes that explain the change for the audit log"
	limitResolution = "COMPLETE, RETRY, RESOLVE_STEP, RETRY_STEP or CORRECT_STEP"
	limitNoResult   = "unset unless the resolution or action is COMPLETE"
	limitAction     = "BULK_ACTION_RETRY, BULK_ACTION_FORGET or BULK_ACTION_COMPLETE"
	limitBulkStates = "a list of at least one state"
	limitBulkNamed  = "set, because a bulk action applies to one consumer"
)

var errReason = fault.Invalid("reason", limitReason)

var errNoAudit = fault.New(warifuv1.Reason_REASON_PRECONDITION,
	"this action requires an audit log, and this server has none")

// ResolveClaim completes a claim, releases it for a retry, or decides about one of its steps.
func (s *Service) ResolveClaim(ctx context.Context, m *warifuv1.ResolveClaimRequest) (*warifuv1.ResolveClaimResponse, error) {
	actor, err := wire.ResolveActor(ctx, s.cfg.Directory, m.GetTenant())
	if err != nil {
		return nil, err
	}
	v, f := resolutionVerb(m)
	if f != nil {
		return nil, f
	}
	rec, err := s.applyVerb(ctx, actor, m, m.GetCompletion(), v)
	return &warifuv1.ResolveClaimResponse{Record: rec}, err
}

func resolutionVerb(m *warifuv1.ResolveClaimRequest) (v verb, f *fault.Fault) {
	v.Kind, v.SkipSteps = claim.ResolveRetry, m.GetSkipSteps()
	switch m.GetResolution() {
	case warifuv1.Resolution_RESOLUTION_COMPLETE:
		v.Kind, v.OnlyInDoubt = claim.ResolveComplete, !m.GetUnfinished()
	case warifuv1.Resolution_RESOLUTION_RETRY:
	case warifuv1.Resolution_RESOLUTION_RESOLVE_STEP, warifuv1.Resolution_RESOLUTION_CORRECT_STEP:
		v.Step = &claim.StepReport{Name: m.GetStep(), Status: claim.StepFinished, Result: m.GetStepResult()}
		v.corrects = m.GetResolution() == warifuv1.Resolution_RESOLUTION_CORRECT_STEP
	case warifuv1.Resolution_RESOLUTION_RETRY_STEP:
		v.Step = &claim.StepReport{Name: m.GetStep(), Status: claim.StepNoEffect}
	default:
		return v, fault.Invalid("resolution", limitResolution)
	}
	switch {
	case v.Kind != claim.ResolveComplete && m.GetCompletion() != nil:
		return v, fault.Invalid("completion", limitNoResult)
	case v.Kind != claim.ResolveComplete && v.SkipSteps:
		return v, fault.Invalid("skip_steps", limitNoResult)
	case v.Step == nil && m.GetStep() != "":
		return v, fault.Invalid("step", "empty unless the resolution is RESOLVE_STEP, RETRY_STEP or CORRECT_STEP")
	case !v.finishesStep() && len(m.GetStepResult()) > 0:
		return v, fault.Invalid("step_result", "empty unless the resolution is RESOLVE_STEP or CORRECT_STEP")
	case v.finishesStep() && !isJSON(m.GetStepResult()):
		return v, fault.Invalid("step_result", limitStepResult)
	case v.Step != nil:
		return v, wire.CheckStepName("step", m.GetStep())
	}
	return v, nil
}

// ForgetClaim marks a record as forgotten, so that the next delivery counts as a new event.
func (s *Service) ForgetClaim(ctx context.Context, m *warifuv1.ForgetClaimRequest) (*warifuv1.ForgetClaimResponse, error) {
	actor, err := wire.ResolveActor(ctx, s.cfg.Directory, m.GetTenant())
	if err != nil {
		return nil, err
	}
	rec, err := s.applyVerb(ctx, actor, m, nil, verb{Verb: claim.Verb{Kind: claim.Forget}})
	return &warifuv1.ForgetClaimResponse{Record: rec}, err
}

// claimRequest identifies one claim and the fencing token that the operator last saw.
type claimRequest interface {
	GetConsumer() string
	GetEventId() string
	GetExpectedFence() int64
	GetReason() string
}

// changeRequest is a claimRequest that modifies the record.
type changeRequest interface {
	claimRequest
	GetExpectedState() warifuv1.State
}

func (s *Service) validateRequest(actor *wire.Actor, m claimRequest) (*wire.Validator, claim.Key, *fault.Fault) {
	if n := len(m.GetReason()); n == 0 || n > registry.TextBytesMax {
		return nil, claim.Key{}, errReason
	}
	check := &wire.Validator{Tenant: actor.Tenant, Principal: actor.Call.Principal, PostGrant: true, Now: claim.FromTime(actor.Call.Began)}
	key, f := check.Key(m.GetConsumer(), m.GetEventId())
	if f != nil {
		return nil, key, f
	}
	actor.Call.About(m.GetConsumer(), m.GetEventId())
	if m.GetExpectedFence() <= 0 {
		return nil, key, fault.Invalid("expected_fence", wire.LimitFence)
	}
	return check, key, nil
}

func (s *Service) applyVerb(
	ctx context.Context, actor *wire.Actor, m changeRequest, result *warifuv1.Completion, v verb,
) (*warifuv1.ClaimRecord, error) {
	check, key, f := s.validateRequest(actor, m)
	if f != nil {
		return nil, f
	}
	v.Key, v.Fence = key, claim.Fence(m.GetExpectedFence())
	var ok bool
	if v.State, ok = wire.ParseState(m.GetExpectedState()); !ok {
		return nil, fault.Invalid("expected_state", "the state that you last read")
	}
	if v.Kind == claim.ResolveComplete {
		if v.Result, f = check.Completion(result, "completion"); f != nil {
			return nil, f
		}
	}
	n, last, err := s.applyVerbs(ctx, actor, []verb{v}, m.GetReason())
	if err != nil {
		return nil, err
	}
	if n.conflicts > 0 {
		return nil, apierr.Conflict(&last)
	}
	rec := wire.RecordMessage(&last.Record, last.Now)
	rec.Consumer, rec.EventId = v.Key.Consumer, v.Key.EventID
	for _, step := range rec.GetSteps() { // the scope resolve does not allow reading results
		step.Result = nil
	}
	return rec, nil
}

type verbCounts struct{ done, conflicts int }

// applyVerbs applies operator actions ("verbs"), such as completing or forgetting a claim, and
// returns counts of their outcomes and the last record examined. It writes their audit entries
// first, so that no change goes unlogged. An action that then fails gets a second entry. If a
// record's steps forbid its verb, no verb is applied.
func (s *Service) applyVerbs(ctx context.Context, actor *wire.Actor, vs []verb, reason string) (n verbCounts, last storage.Found, err error) {
	if s.cfg.Registry == nil {
		return n, last, errNoAudit
	}
	keys := make([]claim.Key, len(vs))
	for i := range vs {
		keys[i] = vs[i].Key
	}
	found, err := s.cfg.Store.Get(ctx, keys)
	if err != nil {
		return n, last, apierr.ForRead(err)
	}
	var allowed []*verb
	var swaps []claim.Swap
	var entries []registry.AuditEntry
	inDoubt, live := map[claim.Key]bool{}, map[claim.Key]bool{}
	for i := range vs {
		if last = found[i]; last.Err != nil {
			apierr.NoteFailure(actor.Call, last.Err)
			return n, last, apierr.ForRead(last.Err)
		}
		vs[i].Actor, vs[i].Reason = actor.Call.Actor(), reason
		ruling, sw, refusal := vs[i].rule(&last.Record, last.Now)
		if refusal != nil {
			return n, last, refusal
		}
		switch ruling {
		case claim.Done:
			n.done++
		case claim.Refused:
			n.conflicts++
		case claim.SwapAllowed:
			swaps, entries = append(swaps, sw), append(entries, s.verbEntry(actor, &vs[i], &last))
			allowed = append(allowed, &vs[i])
			inDoubt[sw.Key] = last.Record.Effective(last.Now) == claim.InDoubt
			live[sw.Key] = last.Record.Live(last.Now)
		}
	}
	if len(swaps) == 0 {
		return n, last, nil
	}
	if err := s.audit(ctx, entries); err != nil {
		return n, last, err
	}
	found = writeVerbs(ctx, s.cfg.Store, allowed, swaps)
	var resolved []claim.Key
	var corrections []registry.AuditEntry
	var errs []error
	for i := range found {
		switch last = found[i]; {
		case last.Applied:
			n.done++
			if inDoubt[swaps[i].Key] && last.Record.StepState != claim.StepOpen {
				resolved = append(resolved, swaps[i].Key)
			}
			if live[swaps[i].Key] && s.cfg.Quotas != nil {
				s.cfg.Quotas.Note(actor.Tenant.ID, quota.Delta{Live: -1})
			}
			continue
		case last.Err == nil:
			n.conflicts++
		default:
			apierr.NoteFailure(actor.Call, last.Err)
			errs = append(errs, apierr.ForWrite(last.Err))
		}
		entries[i].Action += failureSuffix(last.Err)
		corrections = append(corrections, entries[i])
	}
	s.clearInDoubt(ctx, actor, resolved)
	if len(corrections) > 0 {
		after, cancel := context.WithTimeout(context.WithoutCancel(ctx), auditTimeout)
		defer cancel()
		if err := s.audit(after, corrections); err != nil {
			errs = append(errs, err)
		}
	}
	if len(errs) > 0 && n.done > 0 {
		return n, last, fault.New(warifuv1.Reason_REASON_OUTCOME_UNKNOWN, fmt.Sprintf(
			"%s changed, and the outcome for %d is unknown; retry the request",
			format.Plural(n.done, "claim was", "claims were"), len(errs))).WithCause(errors.Join(errs...))
	}
	return n, last, errors.Join(errs...)
}

// clearInDoubt handles claims that are no longer in doubt. It subtracts them from the tenant's
// in-doubt quota usage, and unassigns them from the people who were to resolve them.
func (s *Service) clearInDoubt(ctx context.Context, actor *wire.Actor, keys []claim.Key) {
	if len(keys) == 0 {
		return
	}
	if s.cfg.Quotas != nil {
		s.cfg.Quotas.Note(actor.Tenant.ID, quota.Delta{InDoubt: -int64(len(keys))})
	}
	s.unassign(ctx, actor, keys)
}

// auditTimeout limits the write of the audit entries for failed actions. That write continues even
// if the client disconnects.
const auditTimeout = 5 * time.Second

// failureSuffix returns the suffix for an action's name in the audit log, if the action was not
// applied or its outcome is unknown.
func failureSuffix(err error) string {
	if errors.Is(err, storage.ErrUnknown) {
		return ".unknown"
	}
	return ".missed"
}

// verbEntry adds to an audit entry which step it is about. That part repeats the event's names, by
// which an erasure finds it.
func (s *Service) verbEntry(actor *wire.Actor, v *verb, f *storage.Found) registry.AuditEntry {
	entry := s.auditEntry(actor, &v.Key, f, v.action(), v.Reason)
	if v.Step != nil {
		about := map[string]string{"consumer": v.Key.Consumer, "eventId": v.Key.EventID, "step": v.Step.Name}
		entry.After, _ = json.Marshal(about) //nolint:errchkjson // strings always marshal
	}
	return entry
}

func (s *Service) auditEntry(actor *wire.Actor, k *claim.Key, f *storage.Found, action, reason string) registry.AuditEntry {
	// Omit the result, because the audit log is permanent and not encrypted.
	before, err := protojson.Marshal(wire.RecordWithoutResult(&f.Record, f.Now))
	if err != nil { // not expected for a server-built message
		before = nil
	}
	return registry.AuditEntry{
		Tenant: actor.Tenant.ID, Actor: actor.Call.Actor(), Action: action, Target: k.Consumer + "/" + k.EventID,
		Reason: reason, RequestID: actor.Call.RequestID, Before: before,
	}
}

func (s *Service) audit(ctx context.Context, entries []registry.AuditEntry) error {
	c := registry.Change{Audit: entries}
	c.ID = registry.NewID()
	_, err := s.cfg.Registry.Apply(ctx, c)
	if errors.Is(err, storage.ErrUnknown) {
		_, err = s.cfg.Registry.Apply(ctx, c) // the change ID makes the retry idempotent
	}
	if err != nil {
		return apierr.ForRead(err)
	}
	return nil
}

// ResolveClaims applies one action to a page of matching claims, or to the listed ones.
func (s *Service) ResolveClaims(ctx context.Context, m *warifuv1.ResolveClaimsRequest) (*warifuv1.ResolveClaimsResponse, error) {
	actor, err := wire.ResolveActor(ctx, s.cfg.Directory, m.GetTenant())
	if err != nil {
		return nil, err
	}
	v, f := bulkVerb(actor, m)
	if f != nil {
		return nil, f
	}
	if len(m.GetClaims()) > 0 {
		return s.resolveListed(ctx, actor, m, &v)
	}
	l, f := s.parseFilter(actor, v.action(), m, bulkMax)
	if f != nil {
		return nil, f
	}
	found, err := s.search(ctx, actor, &l)
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	var vs []verb
	var halfDone uint32
	for rec, now := range found.all {
		v.Key, v.Fence, v.State = rec.Key, rec.Fence, rec.Effective(now)
		if v.Kind == claim.ResolveComplete && v.State != claim.InDoubt {
			continue // a filter must not drop events that would still run
		}
		if v.Kind == claim.ResolveRetry && v.State == claim.Released && !rec.HoldsBack() {
			continue // it has nothing to clear
		}
		ruling, _, refusal := v.rule(rec, now)
		if refusal != nil {
			return nil, refusal
		}
		if ruling != claim.SwapAllowed {
			continue
		}
		if vs = append(vs, v); v.skipsSteps(rec) {
			halfDone++
		}
	}
	res := &warifuv1.ResolveClaimsResponse{
		Matched: uint32(len(vs)), HalfDone: halfDone, Scanned: found.scanned, NextPageToken: found.nextPageToken, //nolint:gosec // at most bulkMax
	}
	if m.GetDryRun() || len(vs) == 0 {
		res.Claims = claimVersions(vs)
		return res, nil
	}
	n, _, err := s.applyVerbs(ctx, actor, vs, m.GetReason())
	res.Changed, res.MovedOn = uint32(n.done), uint32(n.conflicts) //nolint:gosec // at most bulkMax
	return res, err
}

// bulkVerb validates the request, and returns its verb.
func bulkVerb(actor *wire.Actor, m *warifuv1.ResolveClaimsRequest) (v verb, f *fault.Fault) {
	switch n := len(m.GetReason()); {
	case n == 0 && !m.GetDryRun(), n > registry.TextBytesMax:
		return v, errReason
	case m.GetConsumer() == "":
		return v, fault.Invalid("consumer", limitBulkNamed)
	case len(m.GetStates()) == 0 && len(m.GetClaims()) == 0:
		return v, fault.Invalid("states", limitBulkStates)
	}
	switch m.GetAction() {
	case warifuv1.BulkAction_BULK_ACTION_RETRY:
		v.Kind = claim.ResolveRetry
	case warifuv1.BulkAction_BULK_ACTION_FORGET:
		v.Kind = claim.Forget
	case warifuv1.BulkAction_BULK_ACTION_COMPLETE:
		check := &wire.Validator{Tenant: actor.Tenant, Principal: actor.Call.Principal, PostGrant: true}
		if _, f = check.Key(m.GetConsumer(), "any"); f != nil {
			return v, f
		}
		v.Kind, v.SkipSteps = claim.ResolveComplete, m.GetSkipSteps()
		if v.Result, f = check.Completion(m.GetCompletion(), "completion"); f != nil {
			return v, f
		}
	default:
		return v, fault.Invalid("action", limitAction)
	}
	if v.Kind != claim.ResolveComplete && m.GetCompletion() != nil {
		return v, fault.Invalid("completion", limitNoResult)
	}
	if v.Kind != claim.ResolveComplete && m.GetSkipSteps() {
		return v, fault.Invalid("skip_steps", limitNoResult)
	}
	return v, nil
}
