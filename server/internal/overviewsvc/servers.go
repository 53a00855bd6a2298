package server

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/overview"
	"github.com/warifu/warifu/server/presence"
)

// newPresence is what tells the other servers of this one.
func (s *Server) newPresence(cfg *Config) (*presence.Presence, error) {
	p, began := cfg.Platform, cfg.Clock()
	s.name = cmp.Or(p.Name, p.Owner)
	return presence.New(presence.Config{
		Notes: p.Registry, ID: p.Owner, Pause: p.Pause, Logger: cfg.Logger,
		Report: func() presence.Report {
			r := presence.Report{Name: s.name, Version: cfg.Version, Started: began.UTC(), Draining: s.draining.Load()}
			series, _, p99, _ := s.overview.Server()
			r.ClaimsPerSecond, r.P99Seconds = lastStep(&series), p99[overview.Steps-1]
			return r
		},
	})
}

// lastStep is the rate of claims of the last step.
func lastStep(s *overview.Series) float64 {
	sum := int64(0)
	for _, n := range s.Claims[overview.Steps-1] {
		sum += n
	}
	return float64(sum) / s.Step.Seconds()
}

// ListServers names the servers that share the store.
func (s overviews) ListServers(ctx context.Context, _ *warifuv1.ListServersRequest) (*warifuv1.ListServersResponse, error) {
	members, err := s.presence.Members(ctx)
	if err != nil {
		return nil, readFault(err)
	}
	slices.SortStableFunc(members, func(a, b presence.Member) int { return cmp.Compare(a.Name, b.Name) })
	res := &warifuv1.ListServersResponse{}
	for i := range members {
		m := &members[i]
		res.Servers = append(res.Servers, &warifuv1.InstalledServer{
			Id: m.ID, Name: m.Name, Version: m.Version, StartTime: started(m.Started), Heard: durationpb.New(m.Heard), Silent: m.Silent(),
			Draining: m.Draining, ClaimsPerSecond: m.ClaimsPerSecond, P99Seconds: m.P99Seconds, Answers: m.ID == s.presence.ID,
		})
	}
	return res, nil
}

// started is nil where a server of another version did not say it in our words.
func started(at time.Time) *timestamppb.Timestamp {
	if at.IsZero() {
		return nil
	}
	return timestamppb.New(at)
}
