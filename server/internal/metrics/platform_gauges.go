package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// platformGauges returns the metrics of the fail-open journal, restores and tenant counts.
func platformGauges() []scrapedMetric {
	refused := func(cause string, read func(*snapshot) float64) scrapedMetric {
		return labelled("warifu_journal_refused_total", "Journal writes that were rejected. The affected claims failed closed.",
			prometheus.Labels{"cause": cause}, prometheus.CounterValue, read)
	}
	out := []scrapedMetric{
		newCounter("warifu_unprotected_runs_total", "Unprotected runs written to the journal. Each claim got, or may have got, an UNPROTECTED decision.", func(s *snapshot) float64 { return float64(s.journal.Appended) }),
		newGauge("warifu_journal_up", "1 if the journal is writable. Otherwise FAIL_OPEN consumers fail closed.", func(s *snapshot) float64 { return boolValue(!s.journal.Broken) }),
		newGauge("warifu_journal_entries", "Unprotected runs waiting for reconciliation.", func(s *snapshot) float64 { return float64(s.journal.Entries) }),
		newGauge("warifu_journal_bytes", "Size of the journal.", func(s *snapshot) float64 { return float64(s.journal.Bytes) }),
		newGauge("warifu_journal_limit_bytes", "Maximum size of the journal; 0 if the server has none.", func(s *snapshot) float64 { return float64(s.journal.BytesMax) }),
		newGauge("warifu_journal_oldest_timestamp_seconds", "Time of the oldest journal entry; absent if the journal is empty.", oldestEntry),
		newCounter("warifu_journal_removed_total", "Journal entries that were reconciled and removed.", func(s *snapshot) float64 { return float64(s.journal.Removed) }),
		newGauge("warifu_restore_open", "1 if a restore is marked but not accepted. Claims without event_time are not granted for keys that are unknown or were unfinished in the backup.", func(s *snapshot) float64 { return boolValue(s.src.Directory.Table().Restored().Open) }),
		refused("full", func(s *snapshot) float64 { return float64(s.journal.Full) }),
		refused("broken", func(s *snapshot) float64 { return float64(s.journal.Failed) }),
	}
	for i, state := range tenantStates {
		out = append(out, labelled("warifu_tenants", "Tenants by state. Those in the deleting state are being purged.",
			prometheus.Labels{"state": state.label}, prometheus.GaugeValue, func(s *snapshot) float64 { return float64(s.tenants[i]) }))
	}
	return out
}

func oldestEntry(s *snapshot) float64 {
	if s.journal.Oldest == claim.Never {
		return -1
	}
	return float64(s.journal.Oldest) / float64(time.Second/time.Microsecond)
}

// directoryGauges returns the metrics of the tenant and key cache.
func directoryGauges() []scrapedMetric {
	return []scrapedMetric{
		newGauge("warifu_directory_age_seconds", "Age of this server's tenant and key cache. A revoked key may keep working for this long.", func(s *snapshot) float64 { return s.src.Syncer.Age().Seconds() }),
		newGauge("warifu_directory_revision", "Registry revision in this server's tenant and key cache.", func(s *snapshot) float64 { return float64(s.synced.Revision) }),
		newGauge("warifu_directory_faulty_rows", "Invalid registry rows that this server skips.", func(s *snapshot) float64 { return float64(s.synced.FaultyRows) }),
		newCounter("warifu_directory_loads_total", "Reloads of the tenant and key cache, including failed ones.", func(s *snapshot) float64 { return float64(s.synced.Loads) }),
		newCounter("warifu_directory_load_failures_total", "Failed reloads of the tenant and key cache.", func(s *snapshot) float64 { return float64(s.synced.LoadFailures) }),
		newCounter("warifu_registry_restored_total", "Times the registry reverted to an earlier state, as after a restore. Servers then set a restore mark.", func(s *snapshot) float64 { return float64(s.synced.Restores) }),
		newCounter("warifu_directory_seen_failures_total", "Failed writes of API key last-used times.", func(s *snapshot) float64 { return float64(s.synced.SeenFailures) }),
	}
}

var tenantStates = [...]struct {
	state registry.TenantState
	label string
}{{registry.TenantActive, "active"}, {registry.TenantSuspended, "suspended"}, {registry.TenantDeleting, "deleting"}}

type tenantCounts [len(tenantStates)]int

func countTenants(t *tenant.Table) (n tenantCounts) {
	for item := range t.Tenants() {
		for i := range tenantStates {
			if item.State == tenantStates[i].state {
				n[i]++
			}
		}
	}
	return n
}
