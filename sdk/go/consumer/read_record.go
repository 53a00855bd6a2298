package consumer

import (
	"context"
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/delivery"
)

// readTurn is a job's place among the recorded reads, which run one at a time in the order of arrival.
// unread.go in package delivery says why. The records have the message's position in place of an event ID.
type readTurn struct {
	previous <-chan struct{} // nil for the worker's first
	pass     func()
	end      func() // records the end of the read, and passes the turn on
}

// beginRecordedRead counts the message's crashes, waits for its turn, and records the start of the read. If the
// store fails, the message is read without a record, because no outage may count against it.
func (j *job) beginRecordedRead(work context.Context) {
	turn := j.readTurn
	crashes, needed := j.countReadCrashes()
	if needed { // all waiting reads go first, or else their handlers would run one at a time
		j.isolation.want(1)
		defer j.isolation.want(-1)
	}
	if turn.previous != nil {
		<-turn.previous
	}
	if crashes == delivery.ReadCrashesMax {
		j.state.ReadCrashes, j.reopenGate = crashes, limited(turn.pass, delivery.SettleTime)
		return
	}
	if crashes > 0 {
		j.log().WarnContext(work, "warifu: message runs alone, because a worker has ended while it read it", "crashes", crashes)
	}
	leave := func() {}
	// A handler's crash must not count against this message, and this message's crash must interrupt no handler.
	if needed = needed && time.Now().After(j.gate.unrecordedUntil); needed {
		leave = j.isolation.enterAlone(j.stopping, fullIsolation)
	}
	j.gate.await(j)
	if needed = needed && j.stopping.Err() == nil; needed {
		j.recordRead(work, crashes+1)
	}
	end := sync.OnceFunc(func() {
		if needed {
			j.recordRead(work, 0)
		}
		leave()
		turn.pass()
	})
	// A function that hangs has not killed the worker.
	limit, cancel := context.WithTimeout(j.stopping, fullIsolation)
	context.AfterFunc(limit, end)
	turn.end = func() { end(); cancel() }
}

// readWhenOpen calls the configured functions once the gate allows that.
func (j *job) readWhenOpen(in *delivery.Input) {
	if turn := j.readTurn; turn != nil {
		j.readTurn = nil
		defer turn.end()
	} else {
		j.gate.await(j)
	}
	j.read(in)
}

// countReadCrashes also reports whether the next read needs records. It does not if an earlier one has ended.
func (j *job) countReadCrashes() (crashes uint8, needed bool) {
	ctx, cancel := context.WithTimeout(j.stopping, bookkeepingTimeout)
	defer cancel()
	for n := range uint8(delivery.ReadCrashesMax + 1) {
		store, e := j.readRecord(n)
		if store == nil {
			return 0, false
		}
		switch found, err := store.exists(ctx, &attempt{}, e); {
		case err != nil, found && n == 0:
			return 0, false
		case !found && n > 0:
			return n - 1, true
		}
	}
	return delivery.ReadCrashesMax, false
}

func (j *job) recordRead(work context.Context, n uint8) {
	ctx, cancel := j.completionDeadline.Detach(work, bookkeepingTimeout)
	defer cancel()
	store, e := j.readRecord(n)
	if _, err := recordOnce(ctx, store, e, []byte{1}); err != nil {
		j.gate.unrecordedUntil = time.Now().Add(fullIsolation) // or else each message would wait for a timeout in turn
		j.log().WarnContext(ctx, "warifu: a read was not recorded", "error", err)
	}
}

func (j *job) readRecord(n uint8) (keyedStore, warifu.Event) {
	store, e := j.cfg.keyedRecord(&j.settings)
	e.ID = readRecordID(j.settings.Source, j.Position, j.Message.Body, delivery.ReadRound(j.Count), int(n))
	return store, e
}
