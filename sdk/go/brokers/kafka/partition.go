package kafka

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// In this file, a record is a Kafka message. Fetched records are buffered, delivered to handlers,
// and may finish out of order. A record can have output: records that must be produced before its
// offset is committed. Progress is committed as a checkpoint: an offset, and a list of the earlier
// offsets that are still unfinished (open).

const (
	// bufferBytesMax is the size of undelivered records at which a partition's fetching pauses.
	bufferBytesMax = 2 << 20
	// outputBytesMax is the size of unproduced output at which a partition's deliveries pause.
	outputBytesMax = 16 << 20
	// Once a worker's unsettled records reach one of these limits, each partition may have only as many as
	// the loop runs at once. A blocked key then stops its own partition, and no other.
	unsettledMax      = 4096
	unsettledBytesMax = 64 << 20
	// recordOverhead approximates the memory of an empty record.
	recordOverhead = 256
	// overtakeAfter is how long an unfinished record delays the output of later records with other
	// keys.
	overtakeAfter = 2 * time.Second
)

// partition is the state of one Kafka partition while it is assigned to this worker.
type partition struct {
	id      int32
	member  string // the group member that it was assigned to
	end     int64  // a dead-letter replay stops before this offset
	revoked chan struct{}
	leaving bool
	paused  bool
	moved   bool // it starts at another offset than the group has stored
	rewound bool // the commit has turned out to cover lost records, and that is not logged yet

	committed checkpoint
	fetched   int64 // the offset after the last fetched record or transaction marker
	epoch     int32 // the latest leader epoch of the fetched and committed records

	buffered       []*kgo.Record // not yet delivered
	bufferedBytes  int
	slots          []*slot // delivered records that are unacknowledged or have output to produce, by offset
	unsettled      int
	unsettledBytes int
	outputBytes    int
}

// slot tracks a delivered record. Acknowledging, parking or dead-lettering it settles the slot.
type slot struct {
	offset      int64
	orderKey    string // set without the lock, so read it only once the slot is settled
	deliveredAt time.Time
	bytes       int
	settled     bool
	output      *output // committed together with the record's offset
}

// add buffers fetched records, except those that the committed checkpoint shows as finished.
func (p *partition) add(records []*kgo.Record) error {
	for _, r := range records {
		if r.Offset < p.fetched {
			return fmt.Errorf("partition %d went back from offset %d to %d", p.id, p.fetched, r.Offset)
		}
		// The Kafka client has reset its position, or this record replaces one that the checkpoint covers.
		if r.Offset < p.committed.offset() || r.Offset < p.committed.next && p.epoch != noEpoch && r.LeaderEpoch > p.epoch {
			p.committed, p.rewound = p.committed.truncate(r.Offset), true
		}
		if p.fetched = min(r.Offset+1, p.end); r.Offset+1 >= p.committed.next {
			p.epoch = r.LeaderEpoch
		}
		if r.Offset < p.end && !r.Attrs.IsControl() && !p.committed.finished(r.Offset) {
			p.buffered, p.bufferedBytes = append(p.buffered, r), p.bufferedBytes+recordBytes(r)
		}
	}
	return nil
}

// position is the first offset that may still be delivered.
func (p *partition) position() int64 {
	if len(p.buffered) > 0 {
		return p.buffered[0].Offset
	}
	return p.fetched
}

// next returns the next record to deliver, or nil. limit applies to the unsettled records.
func (p *partition) next(limit int, now time.Time) (*kgo.Record, *slot) {
	if len(p.buffered) == 0 || p.leaving || p.unsettled >= limit || p.outputBytes >= outputBytesMax {
		return nil, nil
	}
	r := p.buffered[0]
	p.buffered[0], p.buffered, p.bufferedBytes = nil, p.buffered[1:], p.bufferedBytes-recordBytes(r)
	s := &slot{offset: r.Offset, deliveredAt: now, bytes: len(r.Value)}
	p.slots = append(p.slots, s)
	p.unsettled++
	p.unsettledBytes += s.bytes
	return r, s
}

func (p *partition) settle(s *slot, o *output) {
	if s.settled {
		return
	}
	s.settled, s.output = true, o
	p.unsettled--
	p.unsettledBytes -= s.bytes
	if o != nil {
		p.outputBytes += o.bytes
	}
}

// compact forgets the slots that need no more work.
func (p *partition) compact() {
	p.slots = slices.DeleteFunc(p.slots, func(s *slot) bool {
		if s.output != nil && s.output.state >= stored {
			p.outputBytes -= s.output.bytes
			if s.output.state == refused {
				s.settled = false
				p.unsettled++
				p.unsettledBytes += s.bytes
			}
			s.output = nil
		}
		return s.settled && s.output == nil
	})
}

// plan returns the next checkpoint and the output to commit with it. Normally the checkpoint stops
// at the first unfinished record. If that record is overdue (delivered before the given time), the
// checkpoint passes it and lists the unfinished offsets as open, as many as fit in
// checkpointBytesMax. Outputs with the same slot.orderKey stay in order.
func (p *partition) plan(overdue time.Time) (c checkpoint, outputs []*output) {
	c.next = max(p.position(), p.committed.next)
	var overtake bool
	var last int64
	var encoded []byte
	waiting := map[string]bool{}
	for _, s := range p.slots {
		if s.settled && s.output == nil {
			continue
		}
		if s.settled && s.output.state == due && !waiting[s.orderKey] {
			outputs = append(outputs, s.output)
			continue
		}
		overtake = overtake || s.deliveredAt.Before(overdue)
		encoded, last = binary.AppendVarint(encoded, s.offset-last), s.offset
		if s.offset >= p.committed.next && (!overtake || len(encoded) > checkpointBytesMax) {
			c.next = s.offset
			break
		}
		c.open = append(c.open, s.offset)
		if s.settled && s.orderKey != "" {
			waiting[s.orderKey] = true
		}
	}
	undelivered, _ := slices.BinarySearch(p.committed.open, p.position())
	c.open = append(c.open, p.committed.open[undelivered:]...)
	return c, outputs
}

func recordBytes(r *kgo.Record) int {
	n := recordOverhead + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += len(h.Key) + len(h.Value)
	}
	return n
}
