package settle

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// This file summarizes the unprotected runs in one journal file. They are compared with the stored
// records, counted by tenant and consumer, and published as findings and audit entries.

// Limits on the sample events in a finding.
const (
	sampleMax      = 20
	sampleBytesMax = 16 << 10 // JSON bytes; a registry document holds at most 32 KiB
)

// consumersMax limits how many of a tenant's consumers get separate findings from one file, because
// clients can invent any number of consumer names. The remaining consumers are counted together.
const consumersMax = 100

// Actor is the actor in this package's audit entries.
const Actor = "journal"

const action = "journal.settle"

// group identifies entries that are counted together. An empty consumer stands for all consumers
// beyond consumersMax.
type group struct {
	tenant   claim.TenantID
	consumer string
}

// fileTally holds one file's runs and their counts by group.
type fileTally struct {
	runs        map[claim.Key][]journal.Record // first entry of each attempt
	keys        []claim.Key
	groups      map[group]*counts
	namedGroups map[claim.TenantID]int         // number of groups with a consumer name, at most consumersMax
	listed      map[claim.TenantID][]ListedRun // every run, in the order of keys
}

// counts holds one group's totals.
type counts struct {
	entries, events int64
	first, last     claim.Time
	settled         [claim.Settlements]int64 // attempts by reconciliation result
	samples         [claim.Settlements]sample
}

// sample holds the example events of a finding.
type sample struct {
	runs  []sampledRun
	bytes int
}

type sampledRun struct {
	Consumer string `json:"consumer,omitempty"` // set only if the group covers several consumers
	EventID  string `json:"event_id"`
	Attempt  string `json:"attempt_id"`
	Ran      string `json:"ran_at"`
	KeyID    string `json:"key_id,omitempty"` // the caller's API key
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

// tally groups a file's entries. Retries with the same attempt ID count as one run.
func tally(records []journal.Record) *fileTally {
	t := &fileTally{
		runs: map[claim.Key][]journal.Record{}, groups: map[group]*counts{}, namedGroups: map[claim.TenantID]int{}, listed: map[claim.TenantID][]ListedRun{},
	}
	for i := range records {
		r := &records[i]
		if grp := t.groupOf(r.Key); t.groups[grp] == nil {
			t.groups[grp] = &counts{first: claim.Never}
			if grp.consumer != "" {
				t.namedGroups[grp.tenant]++
			}
		}
		totals := t.groups[t.groupOf(r.Key)]
		totals.entries++
		totals.first, totals.last = min(totals.first, r.Time), max(totals.last, r.Time)
		runs, known := t.runs[r.Key]
		if !known {
			t.keys = append(t.keys, r.Key)
			totals.events++
		}
		if !slices.ContainsFunc(runs, func(o journal.Record) bool { return o.Attempt == r.Attempt }) {
			t.runs[r.Key] = append(runs, *r)
		}
	}
	return t
}

// groupOf returns k's group. The result depends only on the order of the file's entries, so it is
// the same each time the file is read.
func (t *fileTally) groupOf(k claim.Key) group {
	if grp := (group{k.Tenant, k.Consumer}); t.groups[grp] != nil || t.namedGroups[k.Tenant] < consumersMax {
		return grp
	}
	return group{tenant: k.Tenant}
}

// classify compares one key's runs with its stored record, and counts the results.
func (t *fileTally) classify(key claim.Key, found *storage.Found, lenient bool) {
	grp := t.groupOf(key)
	totals := t.groups[grp]
	for i := range t.runs[key] {
		r := &t.runs[key][i]
		run := claim.Run{Evidence: claim.MayHaveRun, Claim: claim.Request{
			Key: key, Attempt: r.Attempt, Digests: r.Digests, AcceptNoCommonScheme: lenient, InsertBefore: claim.Never,
		}}
		s := withOwnRecord(run.Reconcile(&found.Record, found.Now).Settlement, &found.Record)
		listed := NewListedRun(key, r.Attempt, r.Time, s, &found.Record)
		if !s.Doubtful() {
			listed.Result = "" // its client has reported it, or a resend was granted
		}
		t.listed[key.Tenant] = append(t.listed[key.Tenant], listed)
		totals.settled[s]++
		totals.samples[s].add(grp, r)
	}
}

func (t *fileTally) sum() (all [claim.Settlements]int64) {
	for _, totals := range t.groups {
		for s, n := range totals.settled {
			all[s] += n
		}
	}
	return all
}

// auditDetails is the audit document for one group.
type auditDetails struct {
	File     string           `json:"file"`
	Entries  int64            `json:"entries"`  // journal entries
	Events   int64            `json:"events"`   // distinct events
	Attempts map[string]int64 `json:"attempts"` // distinct attempts, by reconciliation result
	First    string           `json:"first"`
	Last     string           `json:"last"`
}

// findingDetails is the Details document of a group's finding.
type findingDetails struct {
	Tenant   claim.TenantID `json:"tenant_id,omitempty"` // as in List
	File     string         `json:"file"`
	Attempts int64          `json:"attempts"`
	First    string         `json:"first"`
	Last     string         `json:"last"`
	Sample   []sampledRun   `json:"sample"`
}

// change returns the group's findings and audit entry as one registry change.
func (totals *counts) change(file [16]byte, grp group, owner Owner) registry.Change {
	findingTenant, detailsTenant := owner.ids()
	name := hex.EncodeToString(file[:])
	a := auditDetails{File: name, Entries: totals.entries, Events: totals.events, Attempts: map[string]int64{}, First: formatTime(totals.first), Last: formatTime(totals.last)}
	c := registry.Change{ID: deriveID("file", grp.tenant, name, grp.consumer)}
	for s, n := range totals.settled {
		if n == 0 {
			continue
		}
		a.Attempts[claim.Settlement(s).String()] = n
		if findingKinds[s] == "" {
			continue
		}
		c.Findings = append(c.Findings, registry.Put(registry.Finding{
			ID:     deriveID("finding", grp.tenant, findingKinds[s], name, grp.consumer),
			Tenant: findingTenant, Kind: findingKinds[s], State: registry.FindingOpen, Consumer: grp.consumer,
			Details: encode(findingDetails{Tenant: detailsTenant, File: name, Attempts: n, First: a.First, Last: a.Last, Sample: totals.samples[s].runs}),
		}))
	}
	c.Audit = []registry.AuditEntry{{
		Tenant: grp.tenant, Actor: Actor, Action: action, Target: grp.consumer,
		Reason: "claims received UNPROTECTED while the store was unavailable", After: encode(a),
	}}
	return c
}

// publish applies each group's change, and returns the number of findings.
func (s *Settler) publish(ctx context.Context, f *journal.Front, t *fileTally) (findings int, err error) {
	groups := slices.SortedFunc(maps.Keys(t.groups), func(a, b group) int {
		return cmp.Or(cmp.Compare(a.tenant, b.tenant), cmp.Compare(a.consumer, b.consumer))
	})
	for _, grp := range groups {
		c := t.groups[grp].change(f.ID, grp, s.owner(grp.tenant))
		err := s.apply(ctx, c)
		if errors.Is(err, registry.ErrConflict) {
			// A deleted tenant can have no findings, so write only the audit entry.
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

// publishLists adds the file's runs to each tenant's list.
func (s *Settler) publishLists(ctx context.Context, f *journal.Front, t *fileTally) error {
	for _, tenant := range slices.Sorted(maps.Keys(t.listed)) {
		for _, part := range listParts(s.owner(tenant), string(f.ID[:]), t.listed[tenant]) {
			if err := s.withRetries(ctx, func(ctx context.Context) error { return storePart(ctx, s.cfg.Registry, part) }); err != nil {
				return fmt.Errorf("settle: %w", err)
			}
		}
	}
	return nil
}

func (s *Settler) owner(tenant claim.TenantID) Owner {
	return Owner{Tenant: tenant, Configured: s.cfg.Configured(tenant)}
}

func (s *Settler) apply(ctx context.Context, c registry.Change) error {
	return s.withRetries(ctx, func(ctx context.Context) error {
		_, err := s.cfg.Registry.Apply(ctx, c)
		return err
	})
}
