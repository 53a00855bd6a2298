package pebble

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/storage"
)

// heartbeatInterval is how often the disk monitor measures free space and writes a heartbeat, a
// small commit that tests whether the disk responds.
const heartbeatInterval = 500 * time.Millisecond

// diskStatus holds the disk monitor's latest results.
type diskStatus struct {
	stalled       atomic.Bool
	free          atomic.Uint64 // bytes; math.MaxUint64 if unknown
	freeClaimsMin uint64
	freeBodiesMin uint64
}

// freeBytes returns the free space, or -1 if it is unknown.
func (d *diskStatus) freeBytes() int64 {
	if free := d.free.Load(); free <= math.MaxInt64 {
		return int64(free)
	}
	return -1
}

func (d *diskStatus) rejectsClaims() bool { return d.free.Load() < d.freeClaimsMin }
func (d *diskStatus) dropsBodies() bool   { return d.free.Load() < d.freeBodiesMin }

// runDiskMonitor commits periodic heartbeats. If one takes longer than StallMax, the store rejects
// new calls with storage.ErrUnavailable until that heartbeat finishes.
func (s *Store) runDiskMonitor(ctx context.Context) error {
	tick := time.NewTicker(heartbeatInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.closing:
			return nil
		case <-tick.C:
		}
		s.measureSpace()
		if err := s.probeDisk(ctx); err != nil && !errors.Is(err, storage.ErrClosed) && ctx.Err() == nil {
			s.cfg.Logger.Warn("disk heartbeat write failed", "cause", err)
		}
		if err := s.corruption.Load(); err != nil {
			return *err
		}
	}
}

func (s *Store) probeDisk(ctx context.Context) error {
	done := make(chan error, 1)
	go func() { done <- s.heartbeat(ctx) }()
	stall := time.NewTimer(s.cfg.StallMax)
	defer stall.Stop()
	select {
	case err := <-done:
		return err
	case <-stall.C:
	}
	s.disk.stalled.Store(true)
	s.cfg.Logger.Error("the disk is stalled; claims are rejected until it responds", "after", s.cfg.StallMax)
	err := <-done
	s.disk.stalled.Store(false)
	s.cfg.Logger.Warn("the disk is responding again")
	return err
}

func (s *Store) measureSpace() {
	before := s.disk.rejectsClaims()
	s.disk.free.Store(s.freeBytes())
	if after := s.disk.rejectsClaims(); after != before {
		s.cfg.Logger.Warn("free disk space crossed the limit for new claims",
			"claims_refused", after, "free_bytes", s.disk.free.Load(), "limit_bytes", s.disk.freeClaimsMin)
	}
}

func (s *Store) freeBytes() uint64 {
	usage, err := s.cfg.FS.GetDiskUsage(s.cfg.Dir)
	if err != nil { // if the free space is unknown, assume that there is enough
		return math.MaxUint64
	}
	return usage.AvailBytes
}
