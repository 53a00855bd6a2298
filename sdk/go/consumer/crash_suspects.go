package consumer

import (
	"strconv"
	"sync/atomic"
	"time"
)

const suspectsMax = 1024

// An event whose attempts keep ending without an outcome is suspected of crashing the worker. As
// the suspicion rises, the consumer runs it alone, then parks it, then dead-letters it.

// suspects remembers how strongly each such event is suspected. The evidence of a crash is an
// expired lease, which only the next claim sees. Without this table, a duplicate message would look
// harmless and crash the worker again.
type suspects struct {
	byID    boundedMap[string, verdict]
	movedAt atomic.Pointer[time.Time]
}

type verdict struct {
	suspicion suspicion
	lapsedAt  int64 // when a crash during an isolated run was first detected, in Unix milliseconds; 0 if the handler uses an inbox
}

// compareWithDuplicates raises this delivery's suspicion to that of earlier deliveries of its
// event, and records it for later ones. leased is false if the handler uses an inbox.
func (j *job) compareWithDuplicates(leased bool) {
	s := &j.suspects
	if v, known := s.byID.get(j.identity.ID); known {
		retryAt, _ := strconv.ParseInt(j.Message.Header(HeaderRetryAt), 10, 64) // 0 if it is missing
		if (v.suspicion == crashedOften || v.suspicion == crashedParked && !j.onLastTry()) && j.retryPolicy().period > 0 {
			// Another worker may have cleared the event since, or a person may have published it again. The
			// shared verdicts, or an inbox's count, decide.
			v = verdict{suspicion: crashedAgain}
		}
		j.suspicion = max(j.suspicion, v.inherited(j.onLastTry(), retryAt))
	}
	if j.suspicion < crashedAgain || j.suspicion == crashedAgain && !leased {
		return
	}
	s.byID.update(j.identity.ID, suspectsMax, func(v verdict) verdict {
		if v.suspicion = max(v.suspicion, j.suspicion); leased && v.suspicion == crashedOften && v.lapsedAt == 0 {
			v.lapsedAt = time.Now().UnixMilli()
		}
		return v
	})
	if j.suspicion >= crashedOften {
		s.movedAt.Store(new(time.Now()))
	}
}

// untilSettled returns how long to wait before risking another crash. After a suspect message is
// parked or dead-lettered, the broker needs time to store its acknowledgement. A crash during that
// time would cause the message to be redelivered.
func (s *suspects) untilSettled() time.Duration {
	if at := s.movedAt.Load(); at != nil {
		return time.Until(at.Add(settleTime))
	}
	return 0
}

// inherited returns the suspicion that v passes on to another delivery of the event. A quarantined
// delivery, one that was parked or dead-lettered because of crashes, normally gets one more try,
// due at retryAt. If a crash was detected after retryAt, assume that this try has already run and
// caused it.
func (v verdict) inherited(quarantined bool, retryAt int64) suspicion {
	switch {
	case !quarantined, v.suspicion == crashedParked:
		return v.suspicion
	case retryAt > 0 && retryAt < v.lapsedAt:
		return crashedParked
	}
	return unsuspected // a quarantined message gets one more try
}
