package settle

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Bounds of what a finding shows of the events that it counts.
const (
	sampleMax      = 20
	sampleBytesMax = 16 << 10 // of JSON; a document has 32 KiB
)

// consumersMax is how many consumers of a tenant are counted apart in one file.
// Names of consumers are the callers', and each that is counted apart may become a
// finding for each kind of doubt: those that come after so many share one count.
const consumersMax = 100

// Actor is who the audit log says settled a file.
const Actor = "journal"

// action is what it did.
const action = "journal.settle"

// group is whose entries are counted together. An empty name is that of all
// consumers beyond consumersMax.
type group struct {
	tenant   claim.TenantID
	consumer string
}

// fileTally are the entries of one file, by key, and what they come to.
type fileTally struct {
	runs        map[claim.Key][]journal.Record // each attempt once, as it was first answered
	keys        []claim.Key
	groups      map[group]*counts
	namedGroups map[claim.TenantID]int // groups with a name
}

// counts are of one consumer in one file.
type counts struct {
	entries, events int64
	first, last     claim.Time
	settled         [claim.Settlements]int64 // attempts
	samples         [claim.Settlements]sample
}

// sample is some of the events that a finding counts.
type sample struct {
	runs  []sampledRun
	bytes int
}

type sampledRun struct {
	Consumer string `json:"consumer,omitempty"` // where several are counted together
	EventID  string `json:"event_id"`
	Attempt  string `json:"attempt_id"`
	Ran      string `json:"ran_at"`
	KeyID    string `json:"key_id,omitempty"` // of the API key that asked
}

func (s *sample) add(grp group, r *journal.Record) {
	run := sampledRun{EventID: r.Key.EventID, Attempt: formatAttempt(r.Attempt), Ran: formatTime(r.Time), KeyID: r.KeyID}
	if grp.consumer == "" {
		run.Consumer = r.Key.Consumer
	}
	size := len(encode(run)) + 1
	if len(s.runs) < sampleMax && s.bytes+size <= sampleBytesMax {
		s.runs, s.bytes = append(s.runs, run), s.bytes+size
	}
}

// tally brings the entries in order. A client that asked again with the same
// attempt is one run.
func tally(records []journal.Record) *fileTally {
	t := &fileTally{runs: map[claim.Key][]journal.Record{}, groups: map[group]*counts{}, namedGroups: map[claim.TenantID]int{}}
	for i := range records {
		r := &records[i]
		if grp := t.groupOf(r.Key); t.groups[grp] == nil {
			t.groups[grp] = &counts{first: claim.Never}
			if grp.consumer != "" {
				t.namedGroups[grp.tenant]++
			}
		}
		g := t.groups[t.groupOf(r.Key)]
		g.entries++
		g.first, g.last = min(g.first, r.Time), max(g.last, r.Time)
		runs, known := t.runs[r.Key]
		if !known {
			t.keys = append(t.keys, r.Key)
			g.events++
		}
		if !slices.ContainsFunc(runs, func(o journal.Record) bool { return o.Attempt == r.Attempt }) {
			t.runs[r.Key] = append(runs, *r)
		}
	}
	return t
}

// groupOf is where a key is counted. It follows from the order of the file, so that it is
// the same whenever the file is read.
func (t *fileTally) groupOf(k claim.Key) group {
	if grp := (group{k.Tenant, k.Consumer}); t.groups[grp] != nil || t.namedGroups[k.Tenant] < consumersMax {
		return grp
	}
	return group{tenant: k.Tenant}
}

// classify settles the runs of one key with what is stored of it.
func (t *fileTally) classify(key claim.Key, found *storage.Found, lenient bool) {
	grp := t.groupOf(key)
	g := t.groups[grp]
	for i := range t.runs[key] {
		r := &t.runs[key][i]
		run := claim.Run{Evidence: claim.MayHaveRun, Claim: claim.Request{
			Key: key, Attempt: r.Attempt, Digests: r.Digests, AcceptNoCommonScheme: lenient, InsertBefore: claim.Never,
		}}
		s := run.Reconcile(&found.Record, found.Now).Settlement
		g.settled[s]++
		g.samples[s].add(grp, r)
	}
}

// sum is of all consumers.
func (t *fileTally) sum() (all [claim.Settlements]int64) {
	for _, g := range t.groups {
		for s, n := range g.settled {
			all[s] += n
		}
	}
	return all
}

// auditDetails is what the audit log says of one consumer in one file.
type auditDetails struct {
	File     string           `json:"file"`
	Entries  int64            `json:"entries"`  // of the file
	Events   int64            `json:"events"`   // different ones
	Attempts map[string]int64 `json:"attempts"` // different ones, by settlement
	First    string           `json:"first"`
	Last     string           `json:"last"`
}

// findingDetails is what a finding says of one consumer in one file.
type findingDetails struct {
	File     string       `json:"file"`
	Attempts int64        `json:"attempts"`
	First    string       `json:"first"`
	Last     string       `json:"last"`
	Sample   []sampledRun `json:"sample"`
}

// change is what one consumer's entries in a file come to.
func (g *counts) change(file [16]byte, grp group) registry.Change {
	name := hex.EncodeToString(file[:])
	a := auditDetails{File: name, Entries: g.entries, Events: g.events, Attempts: map[string]int64{}, First: formatTime(g.first), Last: formatTime(g.last)}
	c := registry.Change{ID: deriveID("file", grp.tenant, name, grp.consumer)}
	for s, n := range g.settled {
		if n == 0 {
			continue
		}
		a.Attempts[claim.Settlement(s).String()] = n
		if findingKinds[s] == "" {
			continue
		}
		c.Findings = append(c.Findings, registry.Put(registry.Finding{
			ID:     deriveID("finding", grp.tenant, findingKinds[s], name, grp.consumer),
			Tenant: grp.tenant, Kind: findingKinds[s], State: registry.FindingOpen, Consumer: grp.consumer,
			Details: encode(findingDetails{File: name, Attempts: n, First: a.First, Last: a.Last, Sample: g.samples[s].runs}),
		}))
	}
	c.Audit = []registry.AuditEntry{{
		Tenant: grp.tenant, Actor: Actor, Action: action, Target: grp.consumer,
		Reason: "claims received UNPROTECTED while the store was unavailable", After: encode(a),
	}}
	return c
}

// publish makes the changes of a file, and returns how many findings they hold.
func (s *Settler) publish(ctx context.Context, f *journal.Front, t *fileTally) (findings int, err error) {
	groups := make([]group, 0, len(t.groups))
	for grp := range t.groups {
		groups = append(groups, grp)
	}
	slices.SortFunc(groups, func(a, b group) int {
		return cmp.Or(cmp.Compare(a.tenant, b.tenant), cmp.Compare(a.consumer, b.consumer))
	})
	for _, grp := range groups {
		c := t.groups[grp].change(f.ID, grp)
		err := s.apply(ctx, c)
		if errors.Is(err, registry.ErrConflict) {
			// The tenant has no row, because it is one of the configuration or gone:
			// what was counted stands in the audit log alone.
			c.Findings = nil
			err = s.apply(ctx, c)
		}
		if err != nil {
			return findings, fmt.Errorf("settle: raise findings: %w", err)
		}
		findings += len(c.Findings)
	}
	return findings, nil
}

func (s *Settler) apply(ctx context.Context, c registry.Change) error {
	return s.withRetries(ctx, func(ctx context.Context) error {
		_, err := s.cfg.Registry.Apply(ctx, c)
		return err
	})
}
