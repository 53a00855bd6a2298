package claimadmin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/claimfile"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// ExportClaimFile returns a page of the claims in doubt as CSV.
func (s *Service) ExportClaimFile(ctx context.Context, m *warifuv1.ExportClaimFileRequest) (*warifuv1.ExportClaimFileResponse, error) {
	actor, err := wire.ResolveActor(ctx, s.cfg.Directory, m.GetTenant())
	if err != nil {
		return nil, err
	}
	page, err := s.listClaims(ctx, &warifuv1.ListClaimsRequest{
		Tenant: m.GetTenant(), Consumer: m.GetConsumer(), EventIdPrefix: m.GetEventIdPrefix(), AgeMin: m.GetAgeMin(), AttemptsMin: m.GetAttemptsMin(),
		States: []warifuv1.State{warifuv1.State_STATE_IN_DOUBT}, PageSize: storage.ListLimitMax, PageToken: m.GetPageToken(),
	}, func(r *claim.Record, now claim.Time) *warifuv1.ClaimRecord {
		message := wire.RecordMessage(r, now)
		message.LeaseUntil = timestamppb.New(r.LeaseUntil.Std()) // the API omits an expired lease
		return message
	})
	if err != nil {
		return nil, err
	}
	claims := make([]claimfile.Claim, len(page.GetClaims()))
	for i, r := range page.GetClaims() {
		claims[i] = claimfile.Claim{
			Key: claim.Key{Tenant: actor.Tenant.ID, Consumer: r.GetConsumer(), EventID: r.GetEventId()}, Fence: claim.Fence(r.GetFence()),
			Description: claim.Description{Operation: r.GetOperation(), Reference: r.GetReference()},
			Attempt:     r.GetAttempt(), GrantedAt: r.GetGrantedAt().AsTime(), LeaseUntil: r.GetLeaseUntil().AsTime(),
		}
		if open := slices.IndexFunc(r.GetSteps(), isOpen); open >= 0 {
			claims[i].Step = r.GetSteps()[open].GetName()
		}
	}
	data, err := claimfile.Write(actor.Tenant.Name, claims, m.GetPageToken() == "")
	if err != nil {
		return nil, fault.Internal(err)
	}
	return &warifuv1.ExportClaimFileResponse{Data: data, Claims: uint32(len(claims)), NextPageToken: page.GetNextPageToken()}, nil //nolint:gosec // one page
}

func isOpen(s *warifuv1.Step) bool { return s.GetStatus() == warifuv1.StepStatus_STEP_STATUS_STARTED }

// fileRow is a row's outcome so far, and the verb of its action.
type fileRow struct {
	*warifuv1.ClaimFileRow
	verb verb
	// stepCell is how the file shows the name of verb.Step.
	stepCell string
}

// ResolveClaimFile checks the rows in a part of a file, and applies them if all are valid.
func (s *Service) ResolveClaimFile(ctx context.Context, m *warifuv1.ResolveClaimFileRequest) (*warifuv1.ResolveClaimFileResponse, error) {
	actor, err := wire.ResolveActor(ctx, s.cfg.Directory, m.GetTenant())
	if err != nil {
		return nil, err
	}
	at, f := validateFileRequest(m)
	if f != nil {
		return nil, f
	}
	part := claimfile.Read(m.GetData(), at, m.GetLast())
	res := &warifuv1.ResolveClaimFileResponse{Consumed: uint32(part.Consumed), Encoding: part.Encoding} //nolint:gosec // at most PartBytesMax
	if part.Next != nil {
		res.NextPageToken = part.Next.Token()
	}
	check := &wire.Validator{Tenant: actor.Tenant, Principal: actor.Call.Principal, PostGrant: true}
	rows, lines := make([]fileRow, len(part.Rows)), map[claim.Key]uint32{}
	for i := range part.Rows {
		rows[i] = checkRow(check, &part.Rows[i], m.GetDefaultAction(), lines)
		rows[i].verb.SkipSteps = m.GetSkipSteps()
		if m.GetDryRun() {
			rows[i].Result = part.Rows[i].Result
		}
		res.Rows = append(res.Rows, rows[i].ClaimFileRow)
	}
	if err := s.judgeRows(ctx, withStatus(rows, warifuv1.RowStatus_ROW_STATUS_READY)); err != nil {
		return nil, err
	}
	if m.GetDryRun() || len(withStatus(rows, warifuv1.RowStatus_ROW_STATUS_INVALID)) > 0 {
		return res, nil
	}
	for _, kind := range []claim.SwapKind{claim.ResolveComplete, claim.ResolveRetry} {
		ready := slices.DeleteFunc(withStatus(rows, warifuv1.RowStatus_ROW_STATUS_READY), func(r fileRow) bool { return r.verb.Kind != kind })
		for batch := range slices.Chunk(ready, bulkMax) {
			if err := s.applyRows(ctx, actor, batch, m.GetReason()); err != nil {
				return nil, afterChanges(err, len(withStatus(rows, warifuv1.RowStatus_ROW_STATUS_CHANGED)))
			}
		}
	}
	return res, nil
}

// afterChanges keeps an error from saying that nothing was applied, if earlier rows were.
func afterChanges(err error, changed int) error {
	if changed == 0 {
		return err
	}
	return fault.New(warifuv1.Reason_REASON_OUTCOME_UNKNOWN, "only some rows were applied; retry the request").WithCause(err)
}

func validateFileRequest(m *warifuv1.ResolveClaimFileRequest) (claimfile.Position, *fault.Fault) {
	at, ok := claimfile.ParseToken(m.GetPageToken())
	declared, named := claimfile.ParseCharset(m.GetEncoding())
	at.Declared = declared
	_, known := warifuv1.RowAction_name[int32(m.GetDefaultAction())]
	switch n := len(m.GetReason()); {
	case n == 0 && !m.GetDryRun(), n > registry.TextBytesMax:
		return at, errReason
	case !ok:
		return at, fault.New(warifuv1.Reason_REASON_INVALID_PAGE_TOKEN, "page_token: invalid; send the file again from its start")
	case !known:
		return at, fault.Invalid("default_action", "a known action")
	case !named:
		return at, fault.Invalid("encoding", "the name of an encoding, such as shift_jis, gbk, windows-1251 or windows-1252")
	case len(m.GetData()) > claimfile.PartBytesMax:
		return at, fault.Invalid("data", "at most 128 KiB")
	}
	return at, nil
}

func withStatus(rows []fileRow, status warifuv1.RowStatus) []fileRow {
	return slices.DeleteFunc(slices.Clone(rows), func(r fileRow) bool { return r.GetStatus() != status })
}

var rowActions = map[claimfile.Action]warifuv1.RowAction{
	claimfile.Resolve: warifuv1.RowAction_ROW_ACTION_RESOLVE, claimfile.Retry: warifuv1.RowAction_ROW_ACTION_RETRY,
	claimfile.Reject: warifuv1.RowAction_ROW_ACTION_REJECT,
}

// checkRow validates a row without the store. lines holds the claims that earlier rows list.
func checkRow(check *wire.Validator, r *claimfile.Row, fallback warifuv1.RowAction, lines map[claim.Key]uint32) fileRow {
	row := fileRow{ClaimFileRow: &warifuv1.ClaimFileRow{Line: r.Line, Status: warifuv1.RowStatus_ROW_STATUS_INVALID, Detail: r.Problem}}
	if r.Key == (claim.Key{}) && r.Problem != "" {
		return row
	}
	key, f := check.Key(r.Key.Consumer, r.Key.EventID)
	switch {
	case r.Key.Tenant != check.Tenant.ID:
		row.Detail = "the row was exported from another tenant than " + check.Tenant.Name
		return row
	case f != nil:
		row.Detail = f.Message
		return row
	}
	row.Consumer, row.EventId, row.Action = key.Consumer, key.EventID, rowActions[r.Action]
	if r.Action == claimfile.Undecided {
		row.Action = fallback
	}
	if first, twice := lines[key]; twice {
		row.Detail = cmp.Or(row.GetDetail(), fmt.Sprintf("line %d lists the same claim; delete one of the rows", first))
	} else {
		lines[key] = r.Line
	}
	if row.GetDetail() == "" {
		row.verb.Verb = claim.Verb{Key: key, Fence: r.Fence, State: claim.InDoubt}
		row.setVerb(check, r)
	}
	return row
}

// setVerb completes the verb and sets the status of a row whose claim is valid.
func (row *fileRow) setVerb(check *wire.Validator, r *claimfile.Row) {
	completion := &warifuv1.Completion{Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, Result: []byte(r.Result), ContentType: r.ContentType}
	switch row.GetAction() {
	case warifuv1.RowAction_ROW_ACTION_UNSPECIFIED:
		row.Status = warifuv1.RowStatus_ROW_STATUS_SKIPPED
		return
	case warifuv1.RowAction_ROW_ACTION_RETRY:
		if row.verb.Kind = claim.ResolveRetry; r.Result != "" {
			row.Detail = "a retry stores no result; empty the result cell, or change the action"
			return
		}
		row.setStep(r.Step, claim.StepNoEffect, nil)
	case warifuv1.RowAction_ROW_ACTION_REJECT:
		completion.Outcome = warifuv1.Outcome_OUTCOME_REJECTED
		row.setCompletion(check, completion)
	case warifuv1.RowAction_ROW_ACTION_RESOLVE:
		switch {
		case r.Step == "":
			row.setCompletion(check, completion)
		case isJSON(completion.GetResult()):
			row.setStep(r.Step, claim.StepFinished, completion.GetResult())
		default:
			row.Detail = "the row resolves a step, so its result must be " + limitStepResult
		}
	}
	if row.GetDetail() == "" {
		row.Status = warifuv1.RowStatus_ROW_STATUS_READY
	}
}

func (row *fileRow) setCompletion(check *wire.Validator, completion *warifuv1.Completion) {
	result, f := check.Completion(completion, "row")
	if f != nil {
		row.Detail = f.Message
		return
	}
	row.verb.Kind, row.verb.Result = claim.ResolveComplete, result
}

// setStep limits the verb to the step that the cell shows, if any. Its name comes from the record later.
func (row *fileRow) setStep(cell string, status claim.StepStatus, result []byte) {
	if cell != "" {
		row.stepCell, row.verb.Kind, row.verb.Step = cell, claim.ResolveRetry, &claim.StepReport{Status: status, Result: result}
	}
}

// judgeRows sets the status of each row from its claim's current record.
func (s *Service) judgeRows(ctx context.Context, rows []fileRow) error {
	if len(rows) == 0 {
		return nil
	}
	keys := make([]claim.Key, len(rows))
	for i := range rows {
		keys[i] = rows[i].verb.Key
	}
	found, err := s.cfg.Store.Get(ctx, keys)
	if err != nil {
		return apierr.ForRead(err)
	}
	for i := range found {
		if found[i].Err != nil {
			return apierr.ForRead(found[i].Err)
		}
		rows[i].judge(&found[i].Record, found[i].Now)
	}
	return nil
}

// applyRows audits and applies rows that were ready a moment ago.
func (s *Service) applyRows(ctx context.Context, actor *wire.Actor, rows []fileRow, reason string) error {
	verbs := make([]verb, len(rows))
	for i := range rows {
		verbs[i] = rows[i].verb
	}
	n, _, err := s.applyVerbs(ctx, actor, verbs, reason)
	if err != nil {
		return err
	}
	if n.conflicts > 0 { // find out which claims changed in between
		if err := s.judgeRows(ctx, rows); err != nil {
			return afterChanges(err, n.done)
		}
		if len(withStatus(rows, warifuv1.RowStatus_ROW_STATUS_READY)) > 0 {
			return fault.New(warifuv1.Reason_REASON_OUTCOME_UNKNOWN, "claims kept changing while their rows were applied; retry the request")
		}
	}
	for _, row := range rows {
		if row.GetStatus() != warifuv1.RowStatus_ROW_STATUS_MOVED_ON {
			row.Status = warifuv1.RowStatus_ROW_STATUS_CHANGED
		}
	}
	return nil
}
