package pebble

import (
	"bytes"
	"hash/maphash"
	"math"
	"runtime"
	"slices"
)

// A memtable buffers recent writes ("operations") until they are flushed to Pebble. It allocates
// memory in chunks that double in size from chunkBytesMin to chunkBytes.
const (
	chunkBits     = 20
	chunkBytes    = 1 << chunkBits
	chunkBytesMin = 16 << 10
)

// ref locates an operation in a memtable, as chunk<<chunkBits | offset.
type ref uint32

// memtable holds encoded operations in append-only chunks, with a hash table of the newest
// operation on each key. Neither contains pointers for the garbage collector to scan. Keys are
// sorted only at flush time. Store.mu guards a memtable until it is frozen for flushing. Operations
// never change once added, so scans can read them without the lock.
type memtable struct {
	seed    maphash.Seed
	chunks  [][]byte
	slots   []uint64 // the hash table: upper 32 hash bits, then ref+1; 0 if empty
	used    int
	bytes   int64
	stale   []ref  // operations superseded by a newer one on the same key
	shared  []byte // common prefix of all record keys
	dueMin  int64  // earliest expiry time bucket of the records that the flush must add to the expiry index
	ranges  []op
	meta    meta          // store metadata as of the last commit; zero while the memtable is empty
	flushed chan struct{} // closed when the flush has finished
	growth  int64         // records inserted minus records deleted, except by ranges
	records int64         // records in the store after the last commit, or countUnknown; set before the flush

	unfinished map[ref]struct{} // current versions of the records that are not COMPLETED
	registry   *registryIndex   // so that registry scans skip records
	activity   [][]byte         // likewise for traffic counts and event history, as slices of the chunks
	consumers  consumerCounts
	inherited  []ref // first operation on each record that may have an older version outside this memtable
}

const slotsMin = 1 << 8

func newMemtable(seed maphash.Seed) *memtable {
	return &memtable{
		seed: seed, slots: make([]uint64, slotsMin), dueMin: math.MaxInt64, flushed: make(chan struct{}),
		unfinished: map[ref]struct{}{}, registry: newRegistryIndex(),
	}
}

// add applies the operations of one commit. It returns false if one cannot be parsed.
func (m *memtable) add(ops []byte) bool {
	for len(ops) > 0 {
		o, ok := parseOp(ops)
		if !ok {
			return false
		}
		r, kept := m.appendOp(ops[:o.size])
		switch {
		case o.kind == opDeleteRange:
			o, _ = parseOp(kept)
			m.ranges = append(m.ranges, o)
		case o.key[0] == recordPrefix:
			m.track(&o, r, m.insert(o.key, r, kept))
		default:
			m.insert(o.key, r, kept)
		}
		switch {
		case o.key[0] != registryPrefix:
		case bytes.HasPrefix(o.key, activityLower):
			m.activity = appendRun(m.activity, kept)
		case o.kind != opDeleteRange:
			stored, _ := parseOp(kept)
			m.registry.ReplaceOrInsert(stored.key, kept)
		}
		if o.kind == opRecordDue {
			m.dueMin = min(m.dueMin, o.bucket)
		}
		if o.key[0] == recordPrefix {
			m.narrowShared(o.key)
		}
		ops = ops[o.size:]
	}
	return true
}

// appendRun adds part of a chunk to a list of slices. If the part directly follows the last slice
// in memory, it extends that slice instead.
func appendRun(runs [][]byte, part []byte) [][]byte {
	if n := len(runs) - 1; n >= 0 {
		if last := runs[n]; len(last) < cap(last) && &last[:cap(last)][len(last)] == &part[0] {
			runs[n] = last[:len(last)+len(part)]
			return runs
		}
	}
	return append(runs, part)
}

// track updates m.unfinished, m.inherited, m.consumers and m.growth for an operation on a record. The
// last argument is the kind of the previous operation on that key, or 0 if there was none.
func (m *memtable) track(o *op, r ref, replaced byte) {
	switch was, is := hasBucket(replaced), hasBucket(o.kind); {
	case is && !was:
		m.consumers.add(o.key, 1)
	case was && !is:
		m.consumers.add(o.key, -1)
	}
	switch {
	case o.kind == opDelete:
		m.growth--
	case !hasBucket(replaced) && isFirstVersion(o.value):
		m.growth++
	}
	if isUnfinished(o.value) {
		m.unfinished[r] = struct{}{}
	}
	if replaced == 0 && !isFirstVersion(o.value) {
		m.inherited = append(m.inherited, r)
	}
}

func (m *memtable) narrowShared(key []byte) {
	if m.shared == nil {
		m.shared = bytes.Clone(key)
	}
	m.shared = m.shared[:commonPrefix(m.shared, key)]
}

func (m *memtable) appendOp(raw []byte) (ref, []byte) {
	n := len(m.chunks) - 1
	if n < 0 || len(m.chunks[n])+len(raw) > cap(m.chunks[n]) {
		size := min(max(int(m.bytes), chunkBytesMin), chunkBytes)
		m.chunks = append(m.chunks, make([]byte, 0, max(size, len(raw))))
		n++
	}
	pos := len(m.chunks[n])
	m.chunks[n] = append(m.chunks[n], raw...)
	m.bytes += int64(len(raw))
	return ref(n<<chunkBits | pos), m.chunks[n][pos:]
}

func (m *memtable) at(r ref) op {
	o, _ := parseOp(m.chunks[r>>chunkBits][r&(chunkBytes-1):])
	return o
}

// insert makes r, given with its encoded bytes, the newest operation on key. It returns the kind of
// the operation that r replaces, or 0 if there is none.
//
// The kinds opRecord and opRecordDue both write a record, but only opRecordDue gets an expiry index
// entry at the flush. The flush skips replaced operations, so an opRecord that replaces an
// opRecordDue becomes an opRecordDue. Otherwise the record would never get that entry.
func (m *memtable) insert(key []byte, r ref, raw []byte) (replaced byte) {
	if m.used >= len(m.slots)/2 {
		m.grow()
	}
	tag := tagOf(maphash.Bytes(m.seed, key))
	for i := tag; ; i++ {
		slot := &m.slots[i&uint64(len(m.slots)-1)]
		switch {
		case *slot == 0:
			m.used++
			*slot = tag<<32 | uint64(r+1)
			return 0
		case *slot>>32 == tag && bytes.Equal(m.at(ref(*slot)-1).key, key):
			old := ref(*slot) - 1
			if replaced = m.at(old).kind; replaced == opRecordDue && raw[0] == opRecord {
				raw[0] = opRecordDue
			}
			m.stale = append(m.stale, old)
			*slot = tag<<32 | uint64(r+1)
			delete(m.unfinished, old)
			return replaced
		}
	}
}

// tagOf returns the hash bits that a slot stores. They also select the first slot to probe.
func tagOf(hash uint64) uint64 { return hash >> 32 }

func (m *memtable) grow() {
	old := m.slots
	m.slots = make([]uint64, 2*len(old))
	for _, slot := range old {
		if slot == 0 {
			continue
		}
		i := slot >> 32
		for m.slots[i&uint64(len(m.slots)-1)] != 0 {
			i++
		}
		m.slots[i&uint64(len(m.slots)-1)] = slot
	}
}

// prefetchSlots loads each hash's first slot into the CPU cache, so that the cache misses overlap.
func (m *memtable) prefetchSlots(hashes []uint64) {
	var sum uint64
	for _, hash := range hashes {
		sum += m.slots[tagOf(hash)&uint64(len(m.slots)-1)]
	}
	runtime.KeepAlive(sum)
}

// prefetchOps is like prefetchSlots, for the start of each operation.
func (m *memtable) prefetchOps(items []sortItem) {
	const line, lines = 64, 8
	var sum byte
	for _, item := range items {
		b := m.chunks[item.r>>chunkBits][item.r&(chunkBytes-1):]
		for at := 0; at < min(len(b), line*lines); at += line {
			sum += b[at]
		}
	}
	runtime.KeepAlive(sum)
}

// get returns the newest operation on key.
func (m *memtable) get(hash uint64, key []byte) (op, bool) {
	_, o, ok := m.find(hash, key)
	return o, ok
}

func (m *memtable) find(hash uint64, key []byte) (ref, op, bool) {
	tag := tagOf(hash)
	for i := tag; ; i++ {
		slot := m.slots[i&uint64(len(m.slots)-1)]
		if slot == 0 {
			return 0, op{}, false
		}
		if slot>>32 == tag {
			if o := m.at(ref(slot) - 1); bytes.Equal(o.key, key) {
				return ref(slot) - 1, o, true
			}
		}
	}
}

// eachNewest visits the newest operation on each key, in write order.
func (m *memtable) eachNewest(visit func(r ref, o op)) {
	slices.Sort(m.stale)
	stale := m.stale
	for n, chunk := range m.chunks {
		for pos := 0; pos < len(chunk); {
			o, _ := parseOp(chunk[pos:])
			r := ref(n<<chunkBits | pos)
			pos += o.size
			switch {
			case len(stale) > 0 && stale[0] == r:
				stale = stale[1:]
			case o.kind != opDeleteRange:
				visit(r, o)
			}
		}
	}
}
