package consumer

import (
	"slices"
	"sync"
	"time"
)

const (
	// Limits on the messages that wait for a retry, outside the concurrency limit.
	waitingMax      = 4096
	waitingBytesMax = 64 << 20
	// When more than overflowAt messages wait, a message whose handler fails because of an outage
	// is parked to make room, unless it must be processed in order. overflowAt is below JetStream's
	// default limit on unacknowledged messages (MaxAckPending).
	overflowAt = 256
)

// window tracks the in-flight messages of one subscription, each as a job, and decides how many
// more to fetch. A job normally uses one of a fixed number of concurrency slots. Jobs with the same
// order key form a queue, called a lane. A job that waits for a retry frees its slot, as do the
// jobs behind it in its lane, so that other keys can proceed.
//
// While claims or handlers keep failing, the window admits only single messages, called probes,
// which test for recovery.
type window struct {
	slots      int
	sequential bool          // the concurrency is 1, which promises the order of the source
	changed    chan struct{} // signalled when capacity may have grown

	mu    sync.Mutex
	held  map[*job]struct{}
	lanes map[string][]*job // by order key; only the first job of a lane runs
	// unassigned are the jobs without a lane, in order: one whose key is unknown, and all later ones.
	unassigned   []*job
	failing      map[*job]struct{} // the jobs that have waited in place for a retry; see blocker
	unbounded    bool              // the adapter limits the waiting messages
	readers      int               // the goroutines that wait until all messages are fetched; see loop.awaitParked
	heldBytes    int
	waiting      int
	waitingBytes int
	paused       int       // jobs that are backing off because their claims fail
	probing      bool      // one probe may be fetched although jobs are paused
	probedAt     time.Time // arrival time of the latest probe; any message that can run at once counts as one
}

// place is a job's state in its window, guarded by window.mu.
type place struct {
	turn     chan struct{} // closed when the job is first in its lane; nil if it always was
	firstAt  time.Time     // when the job became first in its lane
	waiting  bool          // it uses no slot
	blocking bool          // the jobs behind it use no slot
	// keyUnknown means that Config.OrderKey was unavailable. The job calls it again.
	keyUnknown bool
	// These are for a job that waits for its turn. See run_ahead.go.
	offer       *inboxCall
	ahead       *Attempt
	failedAhead bool
	// Only the job itself uses these two: it has paused fetching, or holds the lock of its lineage.
	paused, publishing bool
	warnedAt           time.Duration // its age at the last warning that it is taking too long
}

func newWindow(slots int, sequential bool) *window {
	return &window{
		slots: slots, sequential: sequential, changed: make(chan struct{}, 1),
		held: map[*job]struct{}{}, lanes: map[string][]*job{}, failing: map[*job]struct{}{},
	}
}

func (w *window) setUnbounded(unbounded bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unbounded = unbounded
}

// laneOf returns "" for a job without a lane. If the window is sequential, all jobs share a lane, because an adapter can
// deliver more than the window has asked for.
func (w *window) laneOf(j *job) string {
	if w.sequential {
		return "*"
	}
	return j.OrderKey
}

// capacity returns how many messages to fetch now. While an outage has paused the worker,
// that is one probe per interval. Between probes, it returns 0 and the time until the next one.
func (w *window) capacity(p *pause) (free int, after time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch free = w.free(); {
	case free > 0 && w.readers > 0: // the paused jobs may only be waiting out their backoff
		return free, 0
	case free <= 0, w.paused > 0 && !w.probing:
		return 0, 0
	case w.paused > 0:
		return 1, 0
	case p == nil:
		return free, 0
	}
	if after = p.interval - time.Since(w.probedAt); after > 0 {
		return 0, after
	}
	return 1, 0
}

func (w *window) free() int {
	if w.readers > 0 && len(w.held) < waitingMax && w.heldBytes < waitingBytesMax {
		return w.slots
	}
	if w.unbounded {
		return w.waiting + w.slots - len(w.held)
	}
	return min(w.waiting, waitingMax) + w.slots - len(w.held)
}

// full reports whether the window has no room although no outage holds its jobs up.
func (w *window) full() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.free() <= 0 && w.paused == 0
}

// add tracks j and returns the number of held messages.
func (w *window) add(j *job) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.held[j], w.probing = struct{}{}, false
	w.heldBytes += len(j.Message.Body)
	if j.place.keyUnknown || len(w.unassigned) > 0 {
		j.place.turn, w.unassigned = make(chan struct{}), append(w.unassigned, j)
	} else if !w.join(j) {
		j.place.turn = make(chan struct{})
	}
	return len(w.held)
}

// join adds j to its lane, and reports whether it is the first there. w.mu must be held.
func (w *window) join(j *job) bool {
	lane := w.lanes[w.laneOf(j)]
	if w.laneOf(j) != "" {
		w.lanes[w.laneOf(j)] = append(lane, j)
	}
	if len(lane) == 0 {
		j.place.firstAt, w.probedAt = j.dueAt, time.Now()
		return true
	}
	if first := &lane[0].place; first.blocking || first.waiting {
		w.vacate(j)
	}
	return false
}

// setKey supplies the key that was unknown when j arrived.
func (w *window) setKey(j *job, key string) {
	defer notify(w.changed)
	w.mu.Lock()
	defer w.mu.Unlock()
	j.OrderKey, j.place.keyUnknown = key, false
	w.assign()
}

// assign gives lanes to the jobs that no unknown key precedes. w.mu must be held.
func (w *window) assign() {
	for len(w.unassigned) > 0 && !w.unassigned[0].place.keyUnknown {
		j := w.unassigned[0]
		if w.unassigned[0], w.unassigned = nil, w.unassigned[1:]; w.join(j) {
			close(j.place.turn)
		}
	}
}

func (w *window) remove(j *job) {
	defer notify(w.changed)
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.held, j)
	delete(w.failing, j)
	w.heldBytes -= len(j.Message.Body)
	if j.place.waiting {
		w.waiting--
		w.waitingBytes -= len(j.Message.Body)
	}
	if !j.state.Ran {
		w.probedAt = time.Time{} // j did not test the handler, so it does not count as a probe
	}
	if i := slices.Index(w.unassigned, j); i >= 0 {
		w.unassigned = slices.Delete(w.unassigned, i, i+1)
		w.assign()
		return
	}
	lane := w.lanes[w.laneOf(j)]
	if len(lane) <= 1 {
		delete(w.lanes, w.laneOf(j))
		return
	}
	if i := slices.Index(lane, j); i > 0 {
		w.lanes[w.laneOf(j)] = slices.Delete(lane, i, i+1)
		return
	}
	lane[0], w.lanes[w.laneOf(j)] = nil, lane[1:]
	lane[1].place.firstAt = time.Now()
	close(lane[1].place.turn)
}

// yield frees the slots of j and the jobs behind it.
func (w *window) yield(j *job) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.vacate(j)
	w.block(j)
}

// crowded reports whether so many messages wait, with j, that j should be parked if possible.
func (w *window) crowded(j *job) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if j.place.waiting || w.sequential {
		return w.waiting > overflowAt || w.waitingBytes >= waitingBytesMax
	}
	return w.waiting+1 > overflowAt || w.waitingBytes+len(j.Message.Body) >= waitingBytesMax
}

func (w *window) block(first *job) {
	defer notify(w.changed)
	if first.place.blocking {
		return
	}
	first.place.blocking = true
	for _, j := range w.lanes[w.laneOf(first)] {
		if j != first {
			w.vacate(j)
		}
	}
}

// vacate frees j's slot, if the limits allow it. w.mu must be held.
func (w *window) vacate(j *job) {
	// A concurrency of one promises strict order, so no slot is freed.
	if !j.place.waiting && !w.sequential && (w.unbounded || w.waitingBytes < waitingBytesMax) {
		j.place.waiting = true
		w.waiting++
		w.waitingBytes += len(j.Message.Body)
	}
}

func (w *window) addPaused(delta int) int {
	defer notify(w.changed)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.paused += delta
	return w.paused
}

func (w *window) addReaders(delta int) {
	defer notify(w.changed)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.readers += delta
}

func (w *window) allowProbe() {
	defer notify(w.changed)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.probing = true
}

func (w *window) addGauges(s *Stats) {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	s.InFlight += int64(len(w.held))
	s.Waiting += int64(w.waiting)
	s.Paused += int64(w.paused)
	if j, followers := w.blockerLocked(); j != nil && (s.BlockingEventID == "" || int64(followers) > s.Blocked) {
		s.BlockingEventID, s.Blocked = *j.eventID.Load(), int64(followers)
	}
	for j := range w.held {
		s.OldestMessageAge = max(s.OldestMessageAge, now.Sub(j.dueAt))
	}
}

func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
