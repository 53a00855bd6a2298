package drive

import (
	"sync"
	"time"
)

// dispatcher queues up to backlogMax arrivals and sends them in batches of up to batchMax. It
// starts up to workersMax goroutines on demand, which exit when the queue is empty.
type dispatcher struct {
	slots, take, room int
	send              func([]Arrival)

	mu      sync.Mutex
	waiting []Arrival // the queue is waiting[head:]
	head    int
	running int
	sending int // arrivals being sent
	most    int // maximum of inFlight since the last takePeak
	done    sync.WaitGroup
}

// push queues arrivals and returns the ones that do not fit in the backlog.
func (d *dispatcher) push(due []Arrival) (lost []Arrival) {
	d.mu.Lock()
	defer d.mu.Unlock()
	fits := min(len(due), d.room-(len(d.waiting)-d.head))
	d.waiting = append(d.waiting, due[:fits]...)
	// Start one worker per queued batch, up to the limit.
	loads := (len(d.waiting) - d.head + d.take - 1) / d.take
	for ; d.running < d.slots && loads > 0; loads-- {
		d.running++
		d.done.Go(d.work)
	}
	return due[fits:]
}

// work sends batches until the queue is empty.
func (d *dispatcher) work() {
	var load []Arrival
	for {
		load = d.next(load)
		if len(load) == 0 {
			return
		}
		d.send(load)
	}
}

// next marks the worker's previous batch as finished and refills that slice from the queue. If the
// result is empty, the worker must exit.
func (d *dispatcher) next(load []Arrival) []Arrival {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sending -= len(load)
	n := min(d.take, len(d.waiting)-d.head)
	load = append(load[:0], d.waiting[d.head:d.head+n]...)
	d.head += n
	if d.head > len(d.waiting)/2 { // keeps the cost of compaction amortized O(1)
		d.waiting = append(d.waiting[:0], d.waiting[d.head:]...)
		d.head = 0
	}
	d.sending += n
	d.most = max(d.most, d.sending)
	if n == 0 {
		d.running--
	}
	return load
}

// drop removes and returns the queued arrivals at the end of a stage. It leaves one batch per
// worker, because the workers may be only briefly busy.
func (d *dispatcher) drop() []Arrival {
	d.mu.Lock()
	defer d.mu.Unlock()
	kept := min(len(d.waiting), d.head+d.slots*d.take)
	lost := append([]Arrival(nil), d.waiting[kept:]...)
	d.waiting = d.waiting[:kept]
	return lost
}

func (d *dispatcher) length() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.waiting) - d.head
}

// oldest returns the due time of the first queued arrival, or now if the queue is empty.
func (d *dispatcher) oldest(now time.Duration) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.head == len(d.waiting) {
		return now
	}
	return d.waiting[d.head].Due
}

// highest returns the peak number of arrivals in flight since the previous call.
func (d *dispatcher) highest() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	most := d.most
	d.most = d.sending
	return most
}
