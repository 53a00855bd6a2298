package consumer

import (
	"strconv"
	"sync"
	"time"
)

const suspectsMax = 1024

// suspects remembers the events that this loop has isolated, parked or dead-lettered because of
// crashes. Only the first delivery of an event sees its expired lease, so without this table a
// duplicate would crash the worker again.
type suspects struct {
	mu      sync.Mutex
	byID    map[string]verdict
	movedAt time.Time
}

type verdict struct {
	suspicion suspicion
	lapsedAt  int64 // when the loop found the crash marker expired, in Unix milliseconds; 0 for an inbox
}

// compareWithDuplicates raises j's suspicion to that of earlier deliveries of its event, and
// records it for later ones. leased is false for an inbox.
func (j *job) compareWithDuplicates(leased bool) {
	s := &j.suspects
	s.mu.Lock()
	defer s.mu.Unlock()
	v, known := s.byID[j.identity.ID]
	if known {
		parkedAt, _ := strconv.ParseInt(j.Message.Header(HeaderRetryAt), 10, 64) // 0 if it is missing
		j.suspicion = max(j.suspicion, v.inherited(j.quarantined(), parkedAt))
	}
	if j.suspicion < crashedAgain || j.suspicion == crashedAgain && !leased {
		return
	}
	if s.byID == nil || len(s.byID) == suspectsMax {
		s.byID = map[string]verdict{}
	}
	if v.suspicion = max(v.suspicion, j.suspicion); leased && v.suspicion == crashedOften && v.lapsedAt == 0 {
		v.lapsedAt = time.Now().UnixMilli()
	}
	if s.byID[j.identity.ID] = v; j.suspicion >= crashedOften {
		s.movedAt = time.Now()
	}
}

// untilSettled returns how long the broker may still need to store the acknowledgement of the last
// parked or dead-lettered suspect. A crash before then would redeliver it.
func (s *suspects) untilSettled() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Until(s.movedAt.Add(settleTime))
}

// inherited returns the suspicion that v passes on to another delivery of the event.
func (v verdict) inherited(quarantined bool, parkedAt int64) suspicion {
	switch {
	case !quarantined, v.suspicion == crashedParked:
		return v.suspicion
	case parkedAt > 0 && parkedAt < v.lapsedAt:
		return crashedParked
	}
	return unsuspected // the parked copy may run once more
}

func (s *suspects) acquit(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byID, id)
}
