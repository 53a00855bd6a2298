package warifu

import (
	"context"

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
	answer := result.GetSave()
	if answer.GetConsumer() != g.Consumer || answer.GetEventId() != g.EventID {
		return invalidResponse(opRelease, "the response is for a different event")
	}
	return readStatus(opRelease, answer.GetStatus(), answer.GetState())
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
