package activitysvc

import (
	"context"
	"errors"
	"sync"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// statusTimeout bounds the wait for a store that does not respond.
	statusTimeout = 2 * time.Second
	// failOpenWindow is how long an alert stays up after a claim has failed open.
	failOpenWindow = time.Hour

	// searchReuse is how long findFailover caches its result if it had to read more than one page
	// of findings.
	searchReuse = 30 * time.Second
)

// GetInstallationStatus returns the store's health and the alerts. It succeeds while
// the store is down.
func (s *Service) GetInstallationStatus(ctx context.Context, _ *warifuv1.GetInstallationStatusRequest) (*warifuv1.GetInstallationStatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	c := conditions{restored: s.cfg.Directory.Table().Restored(), journal: s.cfg.Journal.Stats()}
	var stats storage.Stats
	var statsErr, failoverErr, failOpenErr error
	var wg sync.WaitGroup
	wg.Go(func() { c.storeErr = s.cfg.Store.Ready(ctx) })
	wg.Go(func() { stats, statsErr = s.storeStats(ctx) })
	wg.Go(func() { c.failover, failoverErr = s.findFailover(ctx) })
	wg.Go(func() { c.failOpen, failOpenErr = s.cfg.Traffic.FailOpen(ctx, failOpenWindow) })
	wg.Wait()
	if err := errors.Join(statsErr, failoverErr, failOpenErr); err != nil && c.storeErr == nil {
		s.cfg.Logger.WarnContext(ctx, "the installation status may be incomplete", "error", err)
	}
	c.clockSuspect, c.clockBehind = stats.ClockSuspect, stats.ClockBehind
	return &warifuv1.GetInstallationStatusResponse{
		Store: &warifuv1.StoreStatus{
			Engine: stats.Engine, Ready: c.storeErr == nil,
			Records: estimate(stats.RecordsEstimate), DiskBytes: estimate(stats.DiskBytes), FreeBytes: estimate(stats.FreeBytes),
		},
		Alerts: c.alerts(),
	}, nil
}

// estimate returns nil for a negative n, which means that the store has no estimate.
func estimate(n int64) *int64 {
	if n < 0 {
		return nil
	}
	return &n
}

// storeStats returns the store's statistics. After an error, only the storage engine's name and the
// clock flags are set, to their last known values.
func (s *Service) storeStats(ctx context.Context) (storage.Stats, error) {
	stats, err := s.cfg.Store.Stats(ctx)
	if err == nil {
		s.stats.Store(&stats)
		return stats, nil
	}
	if last := s.stats.Load(); last != nil && stats.Engine == "" {
		stats = *last
	}
	return storage.Stats{Engine: stats.Engine, ClockSuspect: stats.ClockSuspect, ClockBehind: stats.ClockBehind, RecordsEstimate: -1, DiskBytes: -1, FreeBytes: -1}, err
}

// failoverSearch is the result of a search for a history_lost finding, which reports that the
// database may have lost commits, typically in a failover.
type failoverSearch struct {
	finding *registry.Finding // nil if none was found
	at      time.Time
	long    bool // the search read more than one page
}

// findFailover returns the newest unresolved history_lost finding. After an error, it
// returns the previous result.
func (s *Service) findFailover(ctx context.Context) (*registry.Finding, error) {
	now, last := s.cfg.Clock(), s.failover.Load()
	if last == nil {
		last = &failoverSearch{}
	}
	if last.long && now.Sub(last.at).Abs() < searchReuse {
		return last.finding, nil
	}
	finding, pages, err := registry.FindHistoryLoss(ctx, s.cfg.Registry)
	if err != nil {
		finding = last.finding
	}
	if err == nil || errors.Is(err, registry.ErrTooManyFindings) {
		s.failover.Store(&failoverSearch{finding: finding, at: now, long: pages > 1})
	}
	return finding, err
}
