package pebble

import (
	"errors"
	"os"
	"sync"
)

// jumpMarkerName is an empty file that exists while the clock is suspect after a forward jump.
// Without it, a restart would mistake the jump for downtime.
const jumpMarkerName = "CLOCK-JUMPED"

type jumpMarker struct {
	sync.Mutex
	exists bool
}

func (s *Store) loadJumpMarker() bool {
	_, err := s.cfg.FS.Stat(s.cfg.FS.PathJoin(s.cfg.Dir, jumpMarkerName))
	s.clock.marker.exists = !errors.Is(err, os.ErrNotExist)
	return s.clock.marker.exists
}

// saveJumpMarker creates or removes the file. The next heartbeat retries a failure.
func (s *Store) saveJumpMarker() {
	m := &s.clock.marker
	m.Lock()
	defer m.Unlock()
	jumped := s.clock.read().Offset > 0 && !s.clock.MayBeDowntime()
	var err error
	switch {
	case jumped == m.exists:
		return
	case jumped:
		err = writeFileAtomic(s.cfg.FS, s.cfg.Dir, jumpMarkerName, nil)
	default:
		err = s.cfg.FS.Remove(s.cfg.FS.PathJoin(s.cfg.Dir, jumpMarkerName))
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		s.cfg.Logger.Warn("cannot save the state of the clock", "cause", err)
		return
	}
	m.exists = jumped
}
