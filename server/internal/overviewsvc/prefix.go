package overviewsvc

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/wire"
)

// prefixOverview covers only the consumers that the caller's key can access. It reads the store,
// because the figures in memory cover whole tenants.
func (s *Service) prefixOverview(ctx context.Context, actor *wire.Actor) (*warifuv1.GetOverviewResponse, error) {
	own := actor.Call.Principal.Consumer
	report, err := s.cfg.Traffic.Report(ctx, actor.Tenant.ID, time.Hour, own)
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	usage, err := s.cfg.Usage.Current(ctx, actor.Tenant.ID)
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	sum := usage.Sum(own)
	res := &warifuv1.GetOverviewResponse{
		StartTime: timestamppb.New(report.Start), Until: timestamppb.New(report.End), Step: durationpb.New(report.Step), Decisions: report.Series(),
		Standing: &warifuv1.Standing{RetainedKeys: sum.Keys, StoredBytes: sum.Bytes, LiveLeases: sum.EventLeases, InDoubt: sum.InDoubt},
	}
	if usage.CountedAt != 0 {
		res.Standing.CountedAt = timestamppb.New(usage.CountedAt.Std())
	}
	return res, nil
}
