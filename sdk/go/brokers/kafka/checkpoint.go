package kafka

import (
	"encoding/base64"
	"encoding/binary"
	"slices"
	"strings"
)

// Records can finish out of order, but Kafka commits only one offset per partition. The adapter
// commits the first unfinished offset, and the commit's metadata string says which later records
// are finished. The partition's next owner skips those records, so their output is not produced
// twice.

const (
	checkpointPrefix = "warifu1:"
	// checkpointBytesMax keeps the metadata below the broker's default offset.metadata.max.bytes of 4,096.
	checkpointBytesMax = 3000
)

// checkpoint is a partition's progress. Every record below offset c.next is finished, except those
// listed in c.open.
type checkpoint struct {
	open []int64 // ascending
	next int64
}

func (c checkpoint) offset() int64 {
	if len(c.open) > 0 {
		return c.open[0]
	}
	return c.next
}

func (c checkpoint) finished(offset int64) bool {
	_, open := slices.BinarySearch(c.open, offset)
	return offset < c.next && !open
}

// truncate forgets the records from this offset on.
func (c checkpoint) truncate(offset int64) checkpoint {
	kept, _ := slices.BinarySearch(c.open, offset)
	return checkpoint{slices.Clip(c.open[:kept]), min(c.next, offset)}
}

func (c checkpoint) equal(other checkpoint) bool {
	return c.next == other.next && slices.Equal(c.open, other.open)
}

// metadata encodes the checkpoint for an offset commit. It stores each offset as the difference
// from the previous one, so finishing a record never makes the string longer.
func (c checkpoint) metadata() string {
	if len(c.open) == 0 {
		return ""
	}
	var data []byte
	var last int64
	for _, offset := range append(slices.Clip(c.open), c.next) {
		data, last = binary.AppendVarint(data, offset-last), offset
	}
	return checkpointPrefix + base64.RawStdEncoding.EncodeToString(data)
}

// parseCheckpoint decodes a committed offset and its metadata. It ignores metadata that another
// program wrote, that is corrupt, or that predates a reset of the offset.
func parseCheckpoint(offset int64, metadata string) checkpoint {
	plain := checkpoint{next: max(offset, 0)}
	text, ours := strings.CutPrefix(metadata, checkpointPrefix)
	data, err := base64.RawStdEncoding.DecodeString(text)
	if !ours || err != nil {
		return plain
	}
	var offsets []int64
	for last := int64(0); len(data) > 0; {
		delta, n := binary.Varint(data)
		if n <= 0 || last+delta < last {
			return plain
		}
		last += delta
		offsets, data = append(offsets, last), data[n:]
	}
	if len(offsets) < 2 || offsets[0] != offset {
		return plain
	}
	return checkpoint{offsets[:len(offsets)-1], offsets[len(offsets)-1]}
}
