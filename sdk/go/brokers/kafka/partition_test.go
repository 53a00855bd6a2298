package kafka

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A partition tracks each fetched record in a slot. A record's output is produced in the same
// transaction as the commit. A checkpoint is {unfinished offsets, next offset}. A finished
// record is committed ahead of an earlier, unfinished one only if that one is overdue.

var notOverdue, allOverdue = time.Unix(0, 0), time.Unix(1, 0)

// reassign simulates a new owner, which starts from the checkpoint as Kafka stores it and
// then fetches the records at offsets.
func reassign(t *testing.T, c checkpoint, offsets ...int64) *partition {
	t.Helper()
	p := &partition{end: math.MaxInt64, committed: parseCheckpoint(c.offset(), c.metadata())}
	for _, offset := range offsets {
		if offset >= c.offset() {
			if err := p.add([]*kgo.Record{{Offset: offset}}); err != nil {
				t.Fatal(err)
			}
		}
	}
	return p
}

func deliverAll(p *partition) (slots []*slot) {
	for _, s := p.next(math.MaxInt, notOverdue); s != nil; _, s = p.next(math.MaxInt, notOverdue) {
		slots = append(slots, s)
	}
	return slots
}

// settleWithOutput finishes a record with an output that is ready to be produced.
func settleWithOutput(p *partition, s *slot) {
	p.settle(s, &output{state: due, bytes: 1, receipt: &receipt{slot: s}})
}

// commitPlan commits what the partition allows, and returns the offsets whose outputs it produced.
func commitPlan(p *partition, overdue time.Time) (produced []int64) {
	c, outputs := p.plan(overdue)
	for _, o := range outputs {
		o.state, produced = stored, append(produced, o.receipt.slot.offset)
	}
	p.committed = c
	p.compact()
	return produced
}

// sequence returns n large offsets, step apart.
func sequence(n, step int64) (offsets []int64) {
	for i := range n {
		offsets = append(offsets, 1<<40+i*step)
	}
	return offsets
}

func TestCommitAdvancesOnlyOverTheFinishedPrefix(t *testing.T) {
	t.Parallel()
	p := reassign(t, checkpoint{}, 100, 101, 102, 110)
	slots := deliverAll(p)
	var produced []int64
	// Each step is the index of the record that finishes, and the offset that is then committed.
	for _, step := range [][2]int64{{0, 101}, {2, 101}, {1, 110}, {3, 111}} {
		settleWithOutput(p, slots[step[0]])
		if produced = append(produced, commitPlan(p, notOverdue)...); !p.committed.equal(checkpoint{next: step[1]}) {
			t.Fatalf("after record %d: commit %v, want %d", step[0], p.committed, step[1])
		}
	}
	if !slices.IsSorted(produced) {
		t.Errorf("outputs were produced in the order %v, want offset order", produced)
	}
}

func TestEachOutputIsCommittedOnceAcrossCrashes(t *testing.T) {
	t.Parallel()
	offsets := sequence(60, 3)
	for seed := range uint64(300) {
		random, p := rand.New(rand.NewPCG(seed, 0)), reassign(t, checkpoint{}, offsets...)
		var produced []int64
		for p.committed.offset() <= slices.Max(offsets) {
			// Crash, commit, finish a record, or deliver the next one.
			switch n := random.IntN(30); {
			case n == 0:
				p = reassign(t, p.committed, offsets...)
			case n < 7:
				produced = append(produced, commitPlan(p, []time.Time{notOverdue, allOverdue}[n%2])...)
			case n < 18 && len(p.slots) > 0:
				settleWithOutput(p, p.slots[random.IntN(len(p.slots))])
			default:
				p.next(math.MaxInt, notOverdue)
			}
		}
		if slices.Sort(produced); !slices.Equal(produced, offsets) || p.outputBytes != 0 {
			t.Fatalf("seed %d: produced %v, want each offset once and no output bytes left", seed, produced)
		}
	}
}

// One of 40,000 records in ten stays unfinished. The commit's metadata lists as many of them as
// fit in Kafka's limit of 4096 bytes.
func TestOnlyUnfinishedRecordsUseMemory(t *testing.T) {
	t.Parallel()
	for _, step := range []int64{1, 1000} {
		p := reassign(t, checkpoint{}, sequence(40_000, step)...)
		for i, s := range deliverAll(p) {
			if i%10 != 0 {
				p.settle(s, nil)
			}
		}
		commitPlan(p, allOverdue)
		if size := len(p.committed.metadata()); len(p.slots) != 4000 || size > 4096 || size < 4000 {
			t.Errorf("%d slots and %d bytes of metadata, want 4000 slots and 4000-4096 bytes", len(p.slots), size)
		}
	}
}

// Record 0 has a huge output that is not ready. It blocks record 2, which has the same key,
// and stops the delivery of record 3.
func TestWaitingOutputHoldsItsKeyAndBoundsDeliveries(t *testing.T) {
	t.Parallel()
	p := reassign(t, checkpoint{}, 0, 1, 2, 3)
	for _, key := range []string{"a", "b", "a"} {
		_, s := p.next(math.MaxInt, notOverdue)
		s.orderKey = key
	}
	p.settle(p.slots[0], &output{bytes: outputBytesMax})
	settleWithOutput(p, p.slots[1])
	settleWithOutput(p, p.slots[2])
	if produced := commitPlan(p, allOverdue); !slices.Equal(produced, []int64{1}) || len(deliverAll(p)) > 0 {
		t.Errorf("produced %v with %d slots, want only offset 1 and no further delivery", produced, len(p.slots))
	}
}

func TestCheckpointMetadataAppliesOnlyIfValidForItsOffset(t *testing.T) {
	t.Parallel()
	const valid = "warifu1:CgQG" // written with a commit at offset 5
	c := parseCheckpoint(5, valid)
	if !c.equal(checkpoint{[]int64{5, 7}, 10}) {
		t.Errorf("parsed %v, want 5 and 7 unfinished before offset 10", c)
	}
	for _, metadata := range []string{valid, "", "member-1", "warifu1:", "warifu1:!", "warifu1:CAE", "warifu1:CIA"} {
		if got := parseCheckpoint(4, metadata); !got.equal(checkpoint{next: 4}) {
			t.Errorf("%q at offset 4 = %v, want the metadata ignored", metadata, got)
		}
	}
	p := reassign(t, c, 6, 8, 9) // compaction has removed the unfinished records 5 and 7
	if commitPlan(p, notOverdue); p.committed.offset() != 10 {
		t.Errorf("committed %v, want offset 10", p.committed)
	}
}

// The commit's offset is still in the log, so only the new epoch shows that the records after it are new.
func TestRecordsThatReplaceFinishedOnesAreDelivered(t *testing.T) {
	t.Parallel()
	p := &partition{end: math.MaxInt64, committed: checkpoint{[]int64{5, 8}, 10}, epoch: 3}
	if err := p.add([]*kgo.Record{{Offset: 5, LeaderEpoch: 2}, {Offset: 6, LeaderEpoch: 3}, {Offset: 7, LeaderEpoch: 4}}); err != nil {
		t.Fatal(err)
	}
	if slots := deliverAll(p); len(slots) != 2 || slots[1].offset != 7 || !p.committed.equal(checkpoint{[]int64{5}, 7}) || p.epoch != 4 {
		t.Errorf("%d records, commit %v, epoch %d; want offsets 5 and 7 delivered, the commit cut back to 7, and epoch 4", len(slots), p.committed, p.epoch)
	}
}

func TestOnlyAnotherTopicOfTheSameClusterInvalidatesACommit(t *testing.T) {
	t.Parallel()
	// A logID is a cluster ID and a topic ID. A new topic ID means that the topic was recreated.
	log := logID{"a", [16]byte{1}}
	for metadata, want := range map[string]bool{
		log.metadata(): false, logID{"a", [16]byte{2}}.metadata(): true, logID{"ab", [16]byte{2}}.metadata(): false, "": false, "warifu1:CgQG": false,
	} {
		if log.replaces(metadata) != want || (logID{cluster: "a"}).replaces(metadata) {
			t.Errorf("replaces(%q) should be %t, and false without a topic ID", metadata, want)
		}
	}
}
