package overviewsvc

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/presence"
)

// ListServers returns the servers that share the store.
func (s *Service) ListServers(ctx context.Context, _ *warifuv1.ListServersRequest) (*warifuv1.ListServersResponse, error) {
	members, err := s.cfg.Presence.Members(ctx)
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	slices.SortStableFunc(members, func(a, b presence.Member) int { return cmp.Compare(a.Name, b.Name) })
	res := &warifuv1.ListServersResponse{}
	for i := range members {
		m := &members[i]
		res.Servers = append(res.Servers, &warifuv1.InstalledServer{
			Id: m.ID, Name: m.Name, Version: m.Version, StartTime: startTime(m.Started), Heard: durationpb.New(m.Heard), Silent: m.Silent(),
			Draining: m.Draining, ClaimsPerSecond: m.ClaimsPerSecond, P99Seconds: m.P99Seconds, Answers: m.ID == s.cfg.Presence.ID,
			JournalMissing: m.NoJournal,
		})
	}
	return res, nil
}

// startTime returns nil for the zero time, which means that the server's heartbeat was unreadable.
func startTime(at time.Time) *timestamppb.Timestamp {
	if at.IsZero() {
		return nil
	}
	return timestamppb.New(at)
}
