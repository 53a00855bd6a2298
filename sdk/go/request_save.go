package warifu

import (
	"bytes"
	"context"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/progress"
)

// save reports a failure. Like a release, it has its own request.
func (r *requester) save(ctx context.Context, g *Grant, f *progress.Failure) *Error {
	var reply *warifuv1.SaveResponse
	failure := r.retrier.Unbatched(ctx, opRelease, 0, func(ctx context.Context) (err error) {
		item := &warifuv1.SaveItem{
			Consumer: g.Consumer, EventId: g.EventID, AttemptId: g.AttemptID, Fence: g.Fence,
			Failure: &warifuv1.Failure{DueIn: durationpb.New(f.DueIn()), GiveUp: f.GiveUp, Note: []byte(f.Note), Release: f.Release},
		}
		reply, err = r.conn.RPC.Save(ctx, &warifuv1.SaveRequest{Items: []*warifuv1.SaveItem{item}})
		return err
	})
	if failure != nil {
		return errorOf(failure)
	}
	return readSave(g, reply)
}

func readSave(g *Grant, r *warifuv1.SaveResponse) *Error {
	if err := checkVersion(opRelease, r.GetProtocolVersion()); err != nil {
		return err
	}
	if len(r.GetResults()) != 1 {
		return invalidResponse(opRelease, "the response has the wrong number of results")
	}
	result := r.GetResults()[0]
	if item := result.GetError(); item != nil {
		return fromItemError(opRelease, item)
	}
	return readSaveAnswer(opRelease, g, result.GetSave())
}

func readSaveAnswer(op string, g *Grant, answer *warifuv1.SaveAnswer) *Error {
	if answer.GetConsumer() != g.Consumer || answer.GetEventId() != g.EventID {
		return invalidResponse(op, "the response is for a different event")
	}
	return readStatus(op, answer.GetStatus(), answer.GetState())
}

// saveSteps shares its request with those of other grants.
func (r *requester) saveSteps(ctx context.Context, g *Grant, reports []progress.Step) *Error {
	call := r.saves.Get()
	m := &call.Item
	m.Consumer, m.EventId, m.AttemptId, m.Fence, m.Steps = g.Consumer, g.EventID, g.AttemptID, g.Fence, stepReports(reports)
	call.Bytes = sizeOfGrant(g) + sizeOfSteps(reports)
	if failure := r.saves.Do(ctx, call); failure != nil {
		return errorOf(failure)
	}
	defer r.saves.Put(call)
	m.Steps = nil
	return readSaveAnswer(opSave, g, call.Reply.GetSave())
}

func (r *requester) sendSaves(ctx context.Context, calls []*saveCall) ([]*warifuv1.SaveResult, error) {
	items := make([]*warifuv1.SaveItem, len(calls))
	for i, call := range calls {
		items[i] = &call.Item
	}
	reply, err := r.conn.RPC.Save(ctx, &warifuv1.SaveRequest{Items: items})
	if err == nil && reply.GetProtocolVersion() != protocolVersion {
		return nil, errProtocol
	}
	return reply.GetResults(), err
}

func stepReports(steps []progress.Step) (reports []*warifuv1.StepReport) {
	for i := range steps {
		s := &steps[i]
		reports = append(reports, &warifuv1.StepReport{
			Name: s.Name, Status: warifuv1.StepStatus(s.Status), Number: s.Number, Result: s.Result, ResultOmitted: warifuv1.ResultOmitted(s.Omitted),
		})
	}
	return reports
}

// readSteps refuses a status that it does not know, because the step may have had its effect.
func readSteps(ms []*warifuv1.Step) (steps []progress.Step, _ *Error) {
	for _, m := range ms {
		if m.GetStatus() < warifuv1.StepStatus_STEP_STATUS_STARTED || m.GetStatus() > warifuv1.StepStatus_STEP_STATUS_NO_EFFECT {
			return nil, invalidResponse(opClaim, "unknown status of a step: "+m.GetStatus().String())
		}
		steps = append(steps, progress.Step{
			Name: strings.Clone(m.GetName()), Number: m.GetNumber(), Result: bytes.Clone(m.GetResult()),
			Status: progress.StepStatus(m.GetStatus()), Omitted: uint8(m.GetResultOmitted()), //nolint:gosec // small enums
		})
	}
	return steps, nil
}

// readProgress returns nil if the response has none.
func readProgress(p *warifuv1.Progress) *progress.Progress {
	if p == nil {
		return nil
	}
	return &progress.Progress{
		Crashes: p.GetCrashes(), Attempt: p.GetAttempt(), Age: p.GetAge().AsDuration(),
		DueIn: p.GetDueIn().AsDuration(), GivenUp: p.GetGivenUp(), Note: string(p.GetNote()),
	}
}
