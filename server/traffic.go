package server

import (
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/server/internal/activitysvc"
	"github.com/warifu/warifu/server/internal/traffic"
)

// setUpTraffic creates the traffic recorder.
func (s *Server) setUpTraffic(cfg *Config) {
	s.traffic = traffic.New(traffic.Config{Store: s.activity, Directory: s.directory, Clock: s.clock, Pause: backoff.Sleep, Logger: cfg.Logger})
	s.recorders = append(s.recorders, s.traffic.Run)
}

func (s *Server) registerTraffic(cfg *Config) {
	warifuv1connect.RegisterActivityServiceHandler(s.connect, activitysvc.New(activitysvc.Config{
		Traffic: s.traffic, Directory: s.directory, Store: s.store, Registry: s.registry, Journal: cfg.Journal,
		Tokens: s.tokens, Clock: s.clock, Logger: s.logger,
	}))
}
