package consumer

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/bulk"
	"github.com/warifu/warifu/sdk/go/internal/delivery"
)

// A batch is a set of attempts that share one handler slot. They gather before they claim, so no lease is held
// while a batch fills. Each then calls the handler as usual, and those whose events must run meet in a bulk.Group.

// An open batch checks whether it should wait any longer, at first every fillInterval, and then after this fraction of its age.
const (
	fillInterval = 2 * time.Millisecond
	fillSlowdown = 8
)

// A crash interrupts whole batches. Their events then run in batches that are smaller by this factor, one at a time, and
// alone only after a second crash. A thousand calls in a row would stop the worker for minutes.
const crashedBatchDivisor = 16

// Item is a message that a batch handler must process. Report on it with Complete or Fail. Its Index is
// its position among the items.
type Item struct {
	warifu.Item
	Message *Message
}

// batching is how a handler treats batches.
type batching uint8

const (
	unknownBatching batching = iota // the handler is the user's, and may wrap any other
	noBatches
	serviceBatches
	inboxBatches
)

func batchingOf(h Handler) batching {
	if own, ok := h.(batchHandler); ok {
		return own.batching()
	}
	return unknownBatching
}

type batchHandler interface {
	batching() batching
	// runBatch gets the handler's own tasks, in the order of their messages.
	runBatch(ctx context.Context, tasks []task)
}

// task is an event's part of a batch.
type task struct {
	handler batchHandler
	arrival int64
	seat    *serviceSeat // exactly one of these two is set
	call    *inboxCall
}

func byArrival(a, b task) int { return cmp.Compare(a.arrival, b.arrival) }

// gatherer has a loop's open batches.
type gatherer struct {
	work     context.Context //nolint:containedctx // a batch belongs to no single message
	warnOnce sync.Once

	mu   sync.Mutex
	open [delivery.Briefly + 1]*gathering // by isolation
}

// gathering is one batch.
type gathering struct {
	isolation     delivery.Isolation
	size          int
	full, started chan struct{}
	dueAt         time.Time // when its oldest message has waited for Config.BatchWait
	jobs          []*job    // guarded by gatherer.mu; nil for a job that has given up

	// These are valid once started is closed.
	members []bulk.Member[task]
	entered bool   // it has a slot; otherwise its jobs give up
	release func() // frees the slot and the isolation locks
}

// batchSize returns how many events may run together with this isolation.
func (c *Config) batchSize(isolation delivery.Isolation) int {
	switch isolation {
	case delivery.Shared:
		return c.BatchSize
	case delivery.Briefly:
		return c.BatchSize / crashedBatchDivisor
	case delivery.Alone, delivery.LastTry:
	}
	return 1
}

// sharesBatch reports whether the attempt may run together with others. A message that has failed before runs alone,
// or it would fail new neighbours again and again.
func (j *job) sharesBatch(claim delivery.Effect) bool {
	failed := j.handlerErr != nil && !isUnavailable(j.handlerErr) || j.state.Schedule.Failures > 0
	return j.cfg.batchSize(claim.Isolation) > 1 && !failed && !j.alone
}

// handleInBatch waits for the attempt's batch to start, and calls the handler unless the job must give up.
func (a *attempt) handleInBatch(ctx context.Context, e *warifu.Event) (called bool) {
	j := a.job
	b, position := j.joinBatch(a.claim.Isolation)
	select {
	case <-b.started:
	case <-j.Revoked:
		if j.leaveOpenBatch(b, position) {
			return false
		}
	}
	a.member, a.startedAt = &b.members[position], time.Now()
	defer func() {
		if a.update(func() { a.ended = true }); a.member.Leave() {
			b.release()
		}
	}()
	if !b.entered || isClosed(j.Revoked) {
		return false
	}
	a.result = j.cfg.Handler.Handle(ctx, *e, &a.message)
	return true
}

func (j *job) joinBatch(isolation delivery.Isolation) (b *gathering, position int) {
	g, dueAt := &j.batches, j.dueAt.Add(j.cfg.BatchWait)
	if j.gathered { // or a duplicate that polls would cut every batch short
		dueAt = time.Now().Add(j.cfg.BatchWait)
	}
	j.gathered = true
	g.mu.Lock()
	defer g.mu.Unlock()
	if b = g.open[isolation]; b == nil {
		b = &gathering{isolation: isolation, size: j.cfg.batchSize(isolation), full: make(chan struct{}), started: make(chan struct{}), dueAt: dueAt}
		g.open[isolation] = b
		go j.loop.serveBatch(b) // it ends with the batch's last attempt, unless a handler is abandoned
	}
	if dueAt.Before(b.dueAt) {
		b.dueAt = dueAt
	}
	if b.jobs = append(b.jobs, j); len(b.jobs) == b.size {
		g.open[isolation] = nil
		close(b.full)
	}
	return b, len(b.jobs) - 1
}

// leaveOpenBatch returns false if the batch has started.
func (j *job) leaveOpenBatch(b *gathering, position int) bool {
	j.batches.mu.Lock()
	defer j.batches.mu.Unlock()
	if isClosed(b.started) {
		return false
	}
	b.jobs[position] = nil
	return true
}

// serveBatch starts the batch once it is ready and has a slot, and runs its tasks. It goes on filling until then.
func (l *loop) serveBatch(b *gathering) {
	l.awaitFill(b)
	b.release, b.entered = l.enterSlot(b.isolation)
	group := l.startBatch(b)
	for tasks := group.Next(); tasks != nil; tasks = group.Next() {
		slices.SortFunc(tasks, byArrival)
		for len(tasks) > 0 { // a wrapping handler may choose among several
			h := tasks[0].handler
			h.runBatch(l.batches.work, slices.DeleteFunc(slices.Clone(tasks), func(t task) bool { return t.handler != h }))
			tasks = slices.DeleteFunc(tasks, func(t task) bool { return t.handler == h })
		}
	}
}

func (l *loop) awaitFill(b *gathering) {
	timer := time.NewTimer(fillInterval)
	defer timer.Stop()
	for opened := time.Now(); ; {
		select {
		case <-b.full:
			return
		case <-l.stopping.Done():
			return
		case <-timer.C:
		}
		left := l.untilReady(b)
		if left <= 0 {
			return
		}
		timer.Reset(min(left, max(fillInterval, time.Since(opened)/fillSlowdown)))
	}
}

// untilReady also counts the messages that wait behind the batch's own, because those cannot join it by themselves.
func (l *loop) untilReady(b *gathering) time.Duration {
	l.batches.mu.Lock()
	defer l.batches.mu.Unlock()
	if l.subscribers[0].window.countWithFollowers(b.jobs) >= b.size {
		return 0
	}
	return time.Until(b.dueAt)
}

// enterSlot takes a handler slot and the isolation locks. After a stop, it returns false unless they are free at once.
// A batch that started later would not have the whole drain, and its cancellation would leave all its outcomes unknown.
func (l *loop) enterSlot(isolation delivery.Isolation) (release func(), entered bool) {
	select {
	case l.handlers <- struct{}{}:
	default:
		select {
		case l.handlers <- struct{}{}:
		case <-l.stopping.Done():
			return func() {}, false
		}
	}
	leaveLastTry := l.lastTry.enter(l.stopping)
	var leaveIsolation func()
	if isolation == delivery.Shared {
		leaveIsolation = l.isolation.enter(l.stopping)
	} else {
		leaveIsolation = l.isolateBriefly()
	}
	release = func() {
		leaveIsolation()
		leaveLastTry()
		<-l.handlers
	}
	return release, l.stopping.Err() == nil || !l.isolation.isWanted() && !l.lastTry.isWanted()
}

func (l *loop) startBatch(b *gathering) *bulk.Group[task] {
	l.batches.mu.Lock()
	defer l.batches.mu.Unlock()
	if l.batches.open[b.isolation] == b {
		l.batches.open[b.isolation] = nil
	}
	group, members := bulk.NewGroup[task](len(b.jobs))
	b.members = members
	for i, j := range b.jobs {
		if j == nil && members[i].Leave() {
			b.release()
		}
	}
	close(b.started)
	return group
}

// submit passes the task to the attempt's batch. It returns false if there is none, and the caller must run the task.
func (a *attempt) submit(ctx context.Context, t task) bool {
	j := a.job
	if j != nil && j.cfg.BatchSize == 0 {
		j.batches.warnOnce.Do(func() {
			j.cfg.Logger.WarnContext(ctx, "warifu: each batch has one message, because the batch handler is wrapped", "fix", "set BatchSize")
		})
	}
	if a.member == nil {
		return false
	}
	t.arrival = j.arrival
	return a.member.Arrive(t)
}

// retryAlone is the result of an attempt whose batch has failed without effect, and without showing which event is bad.
func (a *attempt) retryAlone() Attempt {
	if j := a.job; j != nil {
		a.update(func() { j.alone = true })
	}
	return Attempt{Err: warifu.ErrInProgress}
}
