package settle

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Redact returns the write that removes an event's runs up to the given time from a finding, or
// false if it names none. A finding about one run is deleted. A finding about many keeps its counts.
// The finding belongs to the event's tenant, or to the platform; see List.Tenant.
func Redact(f registry.Finding, key claim.Key, until claim.Time) (registry.Write[registry.Finding], bool) {
	covered := func(ran string) bool { return until == claim.Never || ran <= formatTime(until) } // the format sorts by time
	erased := func(tenant claim.TenantID, consumer, eventID, ran string) bool {
		return claim.Key{Tenant: cmp.Or(f.Tenant, tenant), Consumer: consumer, EventID: eventID} == key && covered(ran)
	}
	var list List
	var d findingDetails
	switch {
	case f.Tenant == key.Tenant && f.Consumer == key.Consumer && f.EventID == key.EventID:
		var run runDetails
		return registry.Delete(f), json.Unmarshal(f.Details, &run) != nil || covered(run.Ran)
	case f.Kind == KindList && json.Unmarshal(f.Details, &list) == nil:
		before := len(list.Runs)
		list.Runs = slices.DeleteFunc(list.Runs, func(r ListedRun) bool { return erased(list.Tenant, r.Consumer, r.EventID, r.Ran) })
		f.Details = encode(list)
		return registry.Put(f), len(list.Runs) < before
	case strings.HasPrefix(f.Kind, KindPrefix) && json.Unmarshal(f.Details, &d) == nil:
		before := len(d.Sample)
		d.Sample = slices.DeleteFunc(d.Sample, func(r sampledRun) bool { return erased(d.Tenant, cmp.Or(r.Consumer, f.Consumer), r.EventID, r.Ran) })
		f.Details = encode(d)
		return registry.Put(f), len(d.Sample) < before
	}
	return registry.Write[registry.Finding]{}, false
}
