package kafka

import (
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// bufferMax pauses fetching a partition when so many records wait for a handler.
	bufferMax = 4096
	// uncommittedMax bounds how far handlers run ahead of an unsettled record.
	uncommittedMax = 4096
)

type topicPartition struct {
	topic string
	id    int32
}

func (tp topicPartition) asMap() map[string][]int32 { return map[string][]int32{tp.topic: {tp.id}} }

func (tp topicPartition) String() string { return tp.topic + "/" + strconv.Itoa(int(tp.id)) }

// partition tracks one assignment of a partition. It counts records, not offsets,
// because compaction and transactions leave gaps.
type partition struct {
	topicPartition
	revoked chan struct{}
	paused  bool

	buffered []*kgo.Record // not yet delivered
	inFlight []*slot       // delivered, starting with the first unsettled record
	// The settled prefix since the last flush.
	commit  *kgo.EpochOffset
	outputs []*kgo.Record
}

// slot is a delivered record.
type slot struct {
	offset  kgo.EpochOffset // of the next record
	settled bool
	outputs []*kgo.Record
}

// next returns the next record to deliver, or nil. window bounds the records from the
// first unsettled one onwards.
func (p *partition) next(window int) (*kgo.Record, *slot) {
	if len(p.buffered) == 0 || len(p.inFlight) >= window || len(p.outputs) >= uncommittedMax {
		return nil, nil
	}
	r := p.buffered[0]
	p.buffered[0], p.buffered = nil, p.buffered[1:]
	s := &slot{offset: kgo.EpochOffset{Epoch: r.LeaderEpoch, Offset: r.Offset + 1}}
	p.inFlight = append(p.inFlight, s)
	return r, s
}

func (p *partition) settle(s *slot) {
	s.settled = true
	for len(p.inFlight) > 0 && p.inFlight[0].settled {
		head := p.inFlight[0]
		p.commit, p.outputs = &head.offset, append(p.outputs, head.outputs...)
		p.inFlight[0], p.inFlight = nil, p.inFlight[1:]
	}
}

func (p *partition) idle() bool { return len(p.buffered) == 0 && len(p.inFlight) == 0 }
