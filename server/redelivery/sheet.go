package redelivery

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	"github.com/warifu/warifu/retention/advise"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// JobKind is the kind of the registry rows that hold what was measured. They are
// no work, and belong in no list of jobs: they are JobDone, so that whoever looks
// for work does not read them.
const JobKind = "redelivery"

const (
	// Sheets is over how many rows the consumers of a tenant are spread. One change
	// has room for all of them.
	Sheets = 32
	// SheetConsumersMax is how many a row has: with the longest names and the largest
	// counts they fit into registry.DocumentMax. Of more, those that were not met for
	// the longest time are left out.
	SheetConsumersMax = 16
)

// shard is one row's document.
type shard struct {
	Consumers []entry `json:"consumers"`
}

// entry is what all servers have added of one consumer under one policy.
type entry struct {
	Consumer  string        `json:"consumer,omitempty"` // left out: those that are not declared
	Window    time.Duration `json:"window_ns"`
	Retention time.Duration `json:"retention_ns"`
	Since     claim.Time    `json:"since_us"`
	Until     claim.Time    `json:"until_us"` // last added to
	Ages      storedAges    `json:"ages"`
	TooOld    storedAges    `json:"too_old"`
	Late      uint64        `json:"late,omitempty"`
	Gaps      uint64        `json:"gaps,omitempty"`
}

// storedAges are advise.Ages as they are stored: a later version may have more buckets.
type storedAges struct {
	Counts []uint64      `json:"counts,omitempty"`
	Max    time.Duration `json:"max_ns,omitempty"`
}

func encodeAges(a *advise.Ages) storedAges {
	out := storedAges{Counts: a.Counts[:], Max: a.Max}
	for len(out.Counts) > 0 && out.Counts[len(out.Counts)-1] == 0 {
		out.Counts = out.Counts[:len(out.Counts)-1]
	}
	return out
}

func (s *storedAges) read() (a advise.Ages) {
	for i, n := range s.Counts {
		a.Counts[min(i, advise.Buckets-1)] += n
	}
	a.Max = s.Max
	return a
}

func (e *entry) counts() counts {
	return counts{Ages: e.Ages.read(), TooOld: e.TooOld.read(), Late: e.Late, Gaps: e.Gaps}
}

func (e *entry) set(c *counts) {
	e.Ages, e.TooOld, e.Late, e.Gaps = encodeAges(&c.Ages), encodeAges(&c.TooOld), c.Late, c.Gaps
}

// delta is what one process has to add of one consumer.
type delta struct {
	key    seriesKey
	series *series
	total  counts // of the series, when it was read
	counts        // since the last addition
}

// add puts a delta into the sheet and returns its entry; false where it is of a
// policy that is not in force any more. It reports how many consumers had to leave.
func (s *shard) add(d *delta, now claim.Time) (e *entry, evicted int, ok bool) {
	at := slices.IndexFunc(s.Consumers, func(e entry) bool { return e.Consumer == d.key.consumer })
	if at < 0 {
		for len(s.Consumers) >= SheetConsumersMax {
			oldest := slices.MinFunc(s.Consumers, func(a, b entry) int {
				return cmp.Or(cmp.Compare(a.Until, b.Until), cmp.Compare(a.Consumer, b.Consumer))
			})
			s.Consumers = slices.DeleteFunc(s.Consumers, func(e entry) bool { return e.Consumer == oldest.Consumer })
			evicted++
		}
		s.Consumers = append(s.Consumers, d.newEntry())
		at = len(s.Consumers) - 1
	}
	if e = &s.Consumers[at]; e.Window != d.series.window || e.Retention != d.series.retention {
		// Whoever began later knows the policy in force: a server that has not
		// heard of it yet began before.
		if d.series.since < e.Since {
			return nil, evicted, false
		}
		*e = d.newEntry()
	}
	sum := e.counts()
	sum.add(&d.counts)
	e.set(&sum)
	e.Since, e.Until = min(e.Since, d.series.since), max(e.Until, now)
	return e, evicted, true
}

// newEntry is the entry of a consumer of which nothing is stored.
func (d *delta) newEntry() entry {
	return entry{Consumer: d.key.consumer, Window: d.series.window, Retention: d.series.retention, Since: d.series.since}
}

// shardOf is which sheet a consumer stands on.
func shardOf(consumer string) int {
	h := fnv.New32a()
	_, _ = h.Write([]byte(consumer)) // never fails
	return int(h.Sum32() % Sheets)
}

// jobID is the ID of the row with a sheet.
func jobID(tenant claim.TenantID, n int) registry.ID {
	return deriveID(fmt.Sprintf("sheet/%d", n), tenant)
}

func deriveID(cause string, tenant claim.TenantID) registry.ID {
	sum := sha256.Sum256(fmt.Appendf(nil, "warifu/redelivery/%s/%d", cause, tenant))
	return registry.ID(sum[:16])
}

// shardRow is a sheet and its row. Where the row's document cannot be read it
// begins anew: it is a measurement, and can be made again.
type shardRow struct {
	registry.Job
	shard
}

func rowOf(j *registry.Job) shardRow {
	r := shardRow{Job: *j}
	if json.Unmarshal(j.Params, &r.shard) != nil {
		r.shard = shard{}
	}
	return r
}
