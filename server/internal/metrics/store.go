package metrics

func storeGauges() []scrapedMetric {
	return []scrapedMetric{
		newGauge("warifu_store_records", "Estimated number of records; absent if the store does not report it.", func(s *snapshot) float64 { return float64(s.store.RecordsEstimate) }),
		newGauge("warifu_store_disk_bytes", "Estimated size of the store on disk; absent if the store does not report it.", func(s *snapshot) float64 { return float64(s.store.DiskBytes) }),
		newGauge("warifu_store_log_bytes", "Disk space used by the store's log, included in warifu_store_disk_bytes; 0 if there is no log.", func(s *snapshot) float64 { return float64(s.store.LogBytes) }),
		newGauge("warifu_store_free_bytes", "Free space on the store's disk; absent if the store does not report it. Below 1 GiB, new claims are rejected.", func(s *snapshot) float64 { return float64(s.store.FreeBytes) }),
		newGauge("warifu_store_clock_suspect", "1 if the store's clock jumped and the new time is not yet accepted.", func(s *snapshot) float64 { return boolValue(s.store.ClockSuspect) }),
		newGauge("warifu_store_clock_behind", "1 if all claims fail because the store's clock is more than an hour behind store time.", func(s *snapshot) float64 { return boolValue(s.store.ClockBehind) }),
		newGauge("warifu_filter_ready", "1 if the key filter is ready, so that new keys can skip the store read.", func(s *snapshot) float64 { return boolValue(s.store.Filter.Ready) }),
		newGauge("warifu_filter_keys", "Keys in the filter.", func(s *snapshot) float64 { return float64(s.store.Filter.Keys) }),
		newGauge("warifu_filter_bytes", "Memory used by the filter.", func(s *snapshot) float64 { return float64(s.store.Filter.Bytes) }),
		newGauge("warifu_filter_fill_ratio", "Fraction of the filter's bits that are set.", func(s *snapshot) float64 { return s.store.Filter.Fill }),
		newCounter("warifu_filter_skipped_reads_total", "Store reads skipped because the filter reported the key as absent.", func(s *snapshot) float64 { return float64(s.store.Filter.Skipped) }),
		newCounter("warifu_filter_passed_reads_total", "Store reads for keys that the filter reported as possibly present.", func(s *snapshot) float64 { return float64(s.store.Filter.Passed) }),
		newCounter("warifu_filter_false_positives_total", "Store reads that found no record for a key that the filter reported as possibly present.", func(s *snapshot) float64 { return float64(s.store.Filter.FalsePositives) }),
		newCounter("warifu_filter_audited_total", "Store reads that spot-checked a key that the filter reported as absent.", func(s *snapshot) float64 { return float64(s.store.Filter.Audited) }),
		newCounter("warifu_filter_audit_hits_total", "Spot checks that found a key that the filter reported as absent. This indicates corruption.", func(s *snapshot) float64 { return float64(s.store.Filter.AuditHits) }),
		newCounter("warifu_filter_rebuilds_total", "Rebuilds of the filter. In front of a database, each one replaces the older of two generations.", func(s *snapshot) float64 { return float64(s.store.Filter.Rebuilds) }),
	}
}
