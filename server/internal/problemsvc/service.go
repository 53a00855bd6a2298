// Package problemsvc implements ProblemService, which lists the events that need attention.
package problemsvc

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/deliveries"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/tenant"
)

const (
	limitDefault = 20
	limitMax     = 100
)

// Service implements ProblemService.
type Service struct {
	directory *tenant.Directory
	log       *deliveries.Log
}

// New returns a Service that reads from log.
func New(directory *tenant.Directory, log *deliveries.Log) *Service {
	return &Service{directory: directory, log: log}
}

// ListProblems lists a tenant's recent problems, newest first.
func (s *Service) ListProblems(ctx context.Context, m *warifuv1.ListProblemsRequest) (*warifuv1.ListProblemsResponse, error) {
	actor, err := wire.ResolveActor(ctx, s.directory, m.GetTenant())
	if err != nil {
		return nil, err
	}
	principal, filter := actor.Call.Principal, m.GetConsumer()
	if m.GetLimit() > limitMax {
		return nil, fault.Invalid("limit", "1-100, or 0 for 20")
	}
	if f := wire.CheckConsumerFilter(filter, principal); f != nil {
		return nil, f
	}
	problems, err := s.log.Problems(ctx, actor.Tenant.ID, int(cmp.Or(m.GetLimit(), limitDefault)), func(consumer string) bool {
		return (filter == "" || consumer == filter) && principal.Consumer(consumer)
	})
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	res, table := &warifuv1.ListProblemsResponse{}, s.directory.Table()
	for i := range problems {
		p := &problems[i]
		res.Problems = append(res.Problems, &warifuv1.Problem{
			Consumer: p.Consumer, EventId: p.EventID, Decision: wire.Decision(p.Decision), Count: p.Count, ObservedCount: p.Observed,
			LastTime: timestamppb.New(p.Last.Std()), Caller: wire.Caller(table, actor.Tenant.ID, p.Caller),
		})
	}
	return res, nil
}
