package settle

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Findings that need attention hold only samples, and their number is capped. The complete list of
// unprotected runs is kept in parts beside them. Each part is a finding of its own kind, so that it
// is isolated, copied, erased and purged like any other. Parts are resolved from the start.

// KindList is the kind of a finding whose Details are a List.
const KindList = KindPrefix + "runs"

// listBytesMax bounds a part, which is about 100 runs. A registry document holds at most 32 KiB.
const listBytesMax = 16 << 10

// List is one part of the list of unprotected runs. A run can be in several parts.
type List struct {
	// Tenant is set if the tenant is defined in the configuration file. Such a tenant can have no
	// findings, so its findings belong to the platform.
	Tenant claim.TenantID `json:"tenant_id,omitempty"`
	Runs   []ListedRun    `json:"runs"`
	// RecheckFailed means that a run of unknown outcome may have been redelivered since. It is never stored.
	RecheckFailed bool `json:"recheck_failed,omitempty"`
}

// ListedRun is one attempt that ran unprotected, or may have.
type ListedRun struct {
	Consumer string `json:"consumer"`
	EventID  string `json:"event_id"`
	Attempt  string `json:"attempt_id"`
	Ran      string `json:"ran_at"`
	// Result is the name of a claim.Settlement: RECORDED, or one that needs attention.
	Result string `json:"result"`
}

// NewListedRun describes a run that was reconciled with rec. Its Result is empty if it does not
// belong in the list.
func NewListedRun(key claim.Key, attempt claim.AttemptID, ranAt claim.Time, s claim.Settlement, rec *claim.Record) ListedRun {
	run := ListedRun{Consumer: key.Consumer, EventID: key.EventID, Attempt: formatAttempt(attempt), Ran: formatTime(ranAt)}
	switch s = withOwnRecord(s, rec); {
	case s.Doubtful():
		run.Result = s.String()
	case s != claim.RunUnchanged || rec.State == claim.Completed:
		run.Result = claim.RunRecorded.String()
	}
	return run
}

// withOwnRecord refines RunUnchanged. If the store granted a claim but its response was lost, the
// record belongs to the unprotected run. Unless it shows how the run ended, the event can run again.
func withOwnRecord(s claim.Settlement, rec *claim.Record) claim.Settlement {
	if s == claim.RunUnchanged && (rec.State == claim.InProgress || rec.State == claim.InDoubt) {
		return claim.RunUnknown
	}
	return s
}

// Owner is the tenant whose runs are stored.
type Owner struct {
	Tenant claim.TenantID
	// Configured means that the configuration file defines the tenant.
	Configured bool
}

// ids returns the tenant ID for a finding, and the one for its details. One of them is 0.
func (o Owner) ids() (finding, details claim.TenantID) {
	if o.Configured {
		return 0, o.Tenant
	}
	return o.Tenant, 0
}

func (o Owner) scope() registry.Scope {
	if o.Configured {
		return registry.Installation()
	}
	return registry.Of(o.Tenant)
}

// listParts splits runs into findings, whose IDs derive from origin. The split ignores the results,
// which can change if a journal file is read again after a crash. A part that was stored before the
// crash therefore covers the same runs.
func listParts(owner Owner, origin string, runs []ListedRun) (parts []registry.Finding) {
	findingTenant, detailsTenant := owner.ids()
	for n := 0; len(runs) > 0; n++ {
		count := runsThatFit(runs)
		listed := slices.DeleteFunc(slices.Clone(runs[:count]), func(r ListedRun) bool { return r.Result == "" })
		if runs = runs[count:]; len(listed) > 0 {
			parts = append(parts, registry.Finding{
				ID: deriveID("list", owner.Tenant, origin, strconv.Itoa(n)), Tenant: findingTenant, Kind: KindList, State: registry.FindingResolved,
				Details: encode(List{Tenant: detailsTenant, Runs: listed}),
			})
		}
	}
	return parts
}

func runsThatFit(runs []ListedRun) int {
	size := 0
	for i, run := range runs {
		run.Result = claim.MayRunTwice.String() // the longest
		if size += len(encode(run)) + 1; size > listBytesMax && i > 0 {
			return i
		}
	}
	return len(runs)
}

// storePart ignores a conflict, which means that the part exists or that its tenant was deleted.
func storePart(ctx context.Context, reg Registry, part registry.Finding) error {
	_, err := reg.Apply(ctx, registry.Change{ID: part.ID, Findings: []registry.Write[registry.Finding]{registry.Put(part)}})
	if err = ignoreConflict(err); err != nil {
		return fmt.Errorf("list unprotected runs: %w", err)
	}
	return nil
}

func ignoreConflict(err error) error {
	if errors.Is(err, registry.ErrConflict) {
		return nil
	}
	return err
}

// Recheck updates a part's runs of unknown outcome from the current records, so that the list shows
// the redeliveries that came after the reconciliation. It does not store the result. After an error,
// the part is still usable: it keeps the results that could not be checked, and says so.
func Recheck(ctx context.Context, store Store, part *registry.Finding) error {
	var list List
	if err := json.Unmarshal(part.Details, &list); err != nil {
		return fmt.Errorf("settle: decode finding %s: %w", part.ID, err)
	}
	var keys []claim.Key
	unknown := map[claim.Key][]*ListedRun{} // an event can have several runs, but a read must not repeat a key
	for i := range list.Runs {
		if run := &list.Runs[i]; run.Result == claim.RunUnknown.String() {
			key := claim.Key{Tenant: max(part.Tenant, list.Tenant), Consumer: run.Consumer, EventID: run.EventID}
			if unknown[key] == nil {
				keys = append(keys, key)
			}
			unknown[key] = append(unknown[key], run)
		}
	}
	var failed error
	for batch := range slices.Chunk(keys, batchKeys) {
		failed = cmp.Or(failed, recheckBatch(ctx, store, batch, unknown))
	}
	list.RecheckFailed = failed != nil
	part.Details = encode(list)
	if failed != nil {
		return fmt.Errorf("settle: read: %w", failed)
	}
	return nil
}

// recheckBatch updates the runs of every key that it can read, and returns the first error.
func recheckBatch(ctx context.Context, store Store, keys []claim.Key, runs map[claim.Key][]*ListedRun) error {
	found, err := store.Get(ctx, keys)
	if err != nil {
		return err
	}
	for i := range min(len(found), len(keys)) {
		for _, run := range runs[keys[i]] {
			switch rec := &found[i].Record; {
			case found[i].Err != nil, rec.State == claim.Absent:
			case formatAttempt(rec.AttemptID) != run.Attempt:
				run.Result = claim.MayRunTwice.String()
			case rec.State == claim.Completed:
				run.Result = claim.RunRecorded.String()
			}
		}
	}
	return firstItemError(found, len(keys))
}
