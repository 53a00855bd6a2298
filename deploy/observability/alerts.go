package main

import (
	"fmt"
	"time"

	"github.com/prometheus/common/model"
)

// runbooks is the base URL of the runbooks that alerts link to.
const runbooks = "https://github.com/warifu/warifu/blob/main/docs/runbooks/"

// Alert severities. A page needs an immediate response, and a ticket can wait for working hours.
const (
	page   = "page"
	ticket = "ticket"
)

// alert is a Prometheus alerting rule. Its wait field becomes the rule's "for" duration.
type alert struct {
	name, expr, wait, severity string
	summary, description       string
	runbook                    string // a file name in docs/runbooks, without ".md"
}

// served selects the RPC methods that count towards the availability objective.
const served = `method=~"Claim|BatchClaim|Complete|BatchComplete|Extend|Release|Save"`

// failed selects the error codes that are the server's fault, not the caller's.
const failed = `code=~"unavailable|internal|unknown|deadline_exceeded|data_loss|unimplemented"`

// budget is the error budget: the fraction of calls that may fail over 30 days.
const budget = 0.001

// window is the PromQL duration over which a rate is computed, such as "5m".
type window string

// errorRatio returns the name of the recorded series for the fraction of calls that failed in w.
func errorRatio(w window) string { return "warifu:rpc_errors:ratio_rate" + string(w) }

// windows lists every window that the error budget alerts use.
var windows = []window{"5m", "30m", "1h", "6h", "3d"}

// recording is a Prometheus recording rule.
type recording struct{ name, expr string }

// inDoubt is the recorded number of claims in doubt, with one series for each installation.
const inDoubt = "warifu:in_doubt_claims:max"

// perInstallation merges the series of servers that share a store, and so report the same fact.
func perInstallation(expr string) string { return "max by (job, namespace) (" + expr + ")" }

// recordings returns the claims in doubt and the error ratios. A batch succeeds even if all its items
// fail, so its failures have their own counter, which may have no series yet.
func recordings() (all []recording) {
	// A server that is cut off from the store repeats its last count. It counts only if all do.
	current := "warifu_in_doubt_claims and warifu_in_doubt_count_age_seconds < 15 * 60"
	all = append(all, recording{inDoubt, perInstallation(current) + " or " + perInstallation("warifu_in_doubt_claims")})
	for _, w := range windows {
		all = append(all, recording{errorRatio(w), fmt.Sprintf(
			`(sum(rate(warifu_rpc_requests_total{%[1]s,%[2]s}[%[3]s])) + (sum(rate(warifu_rpc_partial_failures_total{%[1]s,%[2]s}[%[3]s])) or vector(0)))`+
				` / (sum(rate(warifu_rpc_requests_total{%[1]s}[%[3]s])) > 0)`, served, failed, w,
		)})
	}
	return all
}

// burning returns an alert that fires when the error ratio exceeds factor*budget in both windows.
// The long window ignores brief spikes, and the short one ends the alert soon after the errors
// stop. The factors come from Google's "The Site Reliability Workbook", chapter 5: 14.4 uses 2% of
// the 30-day budget in an hour, 6 uses 5% in six hours, and 1 uses 10% in three days.
func burning(name string, factor float64, long, short window, severity string) alert {
	return alert{
		name: name, wait: "2m", severity: severity, runbook: "errors",
		expr:    fmt.Sprintf("%s > %g and %s > %g", errorRatio(long), factor*budget, errorRatio(short), factor*budget),
		summary: fmt.Sprintf("the error budget (%g%% over 30 days) is burning at %gx or more", 100*budget, factor),
		description: fmt.Sprintf(`{{ $value | humanizePercentage }} of claim, complete, extend and release requests failed in the last %s. `+
			`FAIL_CLOSED consumers do not process the affected events.`, long),
	}
}

// rose selects the servers whose counter rose in w, as far as Prometheus can tell. increase() needs
// samples from before and after. The second branch covers what a process counted before its first
// scrape, and the third what it counted while its scrapes failed.
func rose(counter string, w time.Duration) string {
	return fmt.Sprintf("(increase(%[1]s[%[2]s]) > 0"+
		" or (last_over_time(%[1]s[%[2]s]) > 0 and on (job, instance) time() - last_over_time(process_start_time_seconds[%[2]s]) < %[3]g * 60)"+
		" or %[1]s - last_over_time(%[1]s[1d] offset %[2]s) > 0)", counter, model.Duration(w), w.Minutes())
}

func alerts() []alert {
	return []alert{
		{
			// A failed scrape and a removed target both end warifu_ready, whatever the job's name. The
			// first branch finds one installation among several. The second outlasts its range.
			name: "WarifuDown", wait: "2m", severity: page, runbook: "down",
			expr: "(count by (job, namespace) (last_over_time(warifu_ready[1d])) unless count by (job, namespace) (warifu_ready))" +
				" or on () absent(warifu_ready)",
			summary:     "no server is up",
			description: "Prometheus cannot scrape any server. If the servers are down, FAIL_CLOSED consumers process no events.",
		},
		{
			name: "WarifuServerDown", wait: "5m", severity: ticket, runbook: "down",
			expr:        "up == 0 and on (job, instance) last_over_time(warifu_ready[1d])",
			summary:     "a server is down",
			description: "Prometheus has not been able to scrape {{ $labels.instance }} for five minutes.",
		},
		burning("WarifuErrorBudgetBurnsFast", 14.4, "1h", "5m", page),
		burning("WarifuErrorBudgetBurns", 6, "6h", "30m", page),
		burning("WarifuErrorBudgetLeaks", 1, "3d", "6h", ticket),
		{
			name: "WarifuNotReady", expr: "warifu_ready == 0", wait: "5m", severity: page, runbook: "not-ready",
			summary:     "a server is not ready",
			description: "{{ $labels.instance }} has not been ready for five minutes.",
		},
		{
			// The breaker alternates between open and half open in an outage. Only a claim closes it, so
			// its state says nothing on a server without claims.
			name: "WarifuStoreDown", wait: "1m", severity: page, runbook: "store-down",
			expr: `warifu_store_up == 0 or max without (state) (warifu_breaker_state{state!="closed"}) == 1` +
				" unless on (job, instance) sum by (job, instance) (rate(warifu_claims_total[5m])) == 0",
			summary:     "the store is unavailable",
			description: "{{ $labels.instance }} cannot reach its store. Each consumer's failure policy applies.",
		},
		{
			name: "WarifuUnprotectedRuns", expr: rose("warifu_unprotected_runs_total", 10*time.Minute), severity: page, runbook: "unprotected-runs",
			summary:     "events are running without deduplication",
			description: "{{ $value | humanize }} claims got UNPROTECTED in the last ten minutes. These events may run twice.",
		},
		{
			name: "WarifuJournalDown", expr: "warifu_journal_up == 0 unless warifu_journal_limit_bytes == 0", wait: "10m", severity: ticket, runbook: "unprotected-runs",
			summary:     "the journal is not writable",
			description: "FAIL_OPEN consumers are failing closed on {{ $labels.instance }}.",
		},
		{
			name: "WarifuJournalUnsettled", expr: "min_over_time(warifu_journal_entries[30m]) > 0", severity: ticket, runbook: "unprotected-runs",
			summary:     "unprotected runs are not being reconciled",
			description: "{{ $value | humanize }} runs have waited for reconciliation on {{ $labels.instance }} for 30 minutes.",
		},
		{
			// The last count stands while no server reports one. The second branch is for servers that
			// have not read a count yet. A failed scrape must not bring it into play.
			name: "WarifuInDoubt", wait: "1m", severity: ticket, runbook: "in-doubt",
			expr: fmt.Sprintf("last_over_time(%[1]s[1d]) > 0 or (%[2]s unless last_over_time(%[1]s[15m]))",
				inDoubt, perInstallation(rose("warifu_in_doubt_put_total", 15*time.Minute))),
			summary:     "claims are in doubt",
			description: "{{ $value | humanize }} events may or may not have had their effect. An operator must resolve or retry them.",
		},
		{
			name: "WarifuInDoubtUncounted", wait: "5m", severity: ticket, runbook: "in-doubt",
			expr:        "min by (job, namespace) (warifu_in_doubt_count_age_seconds) > 15 * 60",
			summary:     "claims in doubt are not being counted",
			description: "The last complete count is {{ $value | humanizeDuration }} old. WarifuInDoubt and the findings may be out of date.",
		},
		{
			name: "WarifuInDoubtLags", expr: perInstallation("warifu_in_doubt_lag_seconds") + " > 300", wait: "10m", severity: ticket, runbook: "in-doubt",
			summary:     "the lease monitor is behind",
			description: "Leases that expired under HOLD up to {{ $value | humanizeDuration }} ago are not yet marked in doubt.",
		},
		{
			name: "WarifuInDoubtUntold", expr: rose("warifu_in_doubt_untold_total", 30*time.Minute), severity: ticket, runbook: "in-doubt",
			summary:     "webhook notifications are failing",
			description: "{{ $value | humanize }} in-doubt claims were not delivered to the webhook.",
		},
		{
			name: "WarifuBackupStale", severity: ticket, wait: "30m", runbook: "backups",
			expr:        "warifu_backup_every_seconds > 0 and time() - warifu_backup_last_timestamp_seconds > 2 * warifu_backup_every_seconds",
			summary:     "a backup is overdue",
			description: "{{ $labels.instance }} should back up every {{ $value | humanizeDuration }}, but its last backup is more than twice that old.",
		},
		{
			name: "WarifuSweepLags", expr: "warifu_sweep_lag_seconds > 7200", wait: "30m", severity: ticket, runbook: "sweep-lag",
			summary:     "expired records are not being deleted",
			description: "Deletion is up to {{ $value | humanizeDuration }} behind. Disk and filter usage are growing.",
		},
		{
			name: "WarifuSweepPaused", expr: "warifu_sweep_paused == 1", wait: "4h", severity: ticket, runbook: "sweep-lag",
			summary:     "sweeps are still paused",
			description: "Sweeps have been paused for more than four hours, so expired records are not being deleted.",
		},
		{
			name: "WarifuClockSuspect", expr: "warifu_store_clock_suspect == 1 or warifu_sweep_clock_suspect == 1 or warifu_in_doubt_clock_suspect == 1", wait: "5m",
			severity: page, runbook: "clock",
			summary:     "the store's clock jumped",
			description: "Expired leases are not taken over and no records are deleted until the new time is accepted.",
		},
		{
			name: "WarifuClockBehind", expr: "warifu_store_clock_behind == 1", wait: "1m", severity: page, runbook: "clock",
			summary:     "the store's clock is behind store time",
			description: "All claims fail until the clock is corrected or an operator runs warifu clock repair.",
		},
		{
			name: "WarifuFilterSaturated", severity: ticket, wait: "1h", runbook: "filter-saturated",
			expr:        "rate(warifu_filter_false_positives_total[30m]) / (rate(warifu_filter_false_positives_total[30m]) + rate(warifu_filter_skipped_reads_total[30m]) > 1) > 0.05",
			summary:     "the key filter is saturated",
			description: "{{ $value | humanizePercentage }} of new keys need a store read. Claims are slower but still correct.",
		},
		{
			name: "WarifuFilterWrong", expr: rose("warifu_filter_audit_hits_total", 10*time.Minute), severity: page, runbook: "filter-saturated",
			summary:     "the key filter reported a stored key as absent",
			description: "Memory or disk is corrupt on {{ $labels.instance }}. Stop the server now.",
		},
		{
			// A new store fills its log quickly, so the forecast needs an hour of samples. A database
			// reports no free space, so only its refusals show that it is full.
			name: "WarifuDiskFull", severity: page, wait: "5m", runbook: "disk-full",
			expr: "warifu_store_free_bytes < 5e9 or (predict_linear(warifu_store_free_bytes[6h], 24 * 3600) < 1e9 and last_over_time(warifu_store_free_bytes[1h] offset 1h))" +
				" or rate(warifu_store_full_refused_total[5m]) > 0",
			summary:     "the store's disk is almost full or will be within a day",
			description: "Below 1 GiB of free space, new claims are rejected. Below 256 MiB, results are not stored.",
		},
		{
			name: "WarifuRestored", expr: rose("warifu_registry_restored_total", 10*time.Minute), severity: page, runbook: "restore",
			summary:     "the store reverted to an earlier state",
			description: "Events processed since that state look new, so servers hold them back. Run 'warifu restore status'.",
		},
		{
			name: "WarifuHistoryLost", severity: page, runbook: "failover",
			// The maximum, because a restarted server reports 0.
			expr:    "max_over_time(warifu_history_lost_from_timestamp_seconds[30m]) and " + rose("warifu_history_lost_total", 30*time.Minute),
			summary: "the database lost acknowledged commits",
			description: "Events completed from {{ $value | humanizeTimestamp }} until " +
				`{{ with printf "max_over_time(warifu_history_lost_until_timestamp_seconds{instance=%q}[30m])" $labels.instance | query }}{{ . | first | value | humanizeTimestamp }}{{ end }} look new.`,
		},
		{
			name: "WarifuRestoreOpen", expr: "warifu_restore_open == 1", wait: "1h", severity: ticket, runbook: "restore",
			summary:     "a restore is marked but not accepted",
			description: "Claims without event_time are not granted for keys that are unknown or were unfinished in the backup.",
		},
		{
			name: "WarifuDirectoryStale", expr: "warifu_directory_age_seconds > 30", wait: "2m", severity: ticket, runbook: "directory",
			summary:     "the tenant and key cache is stale",
			description: "{{ $labels.instance }} last reloaded tenants and API keys {{ $value | humanizeDuration }} ago. Keys revoked since then still work there.",
		},
		{
			name: "WarifuDirectoryFaulty", expr: "warifu_directory_faulty_rows > 0", wait: "5m", severity: ticket, runbook: "directory",
			summary:     "registry rows are invalid",
			description: "The server cannot load {{ $value | humanize }} tenants, consumers or API keys.",
		},
		{
			name: "WarifuStoreLoginFails", expr: "warifu_store_login_failing > 0", wait: "10m", severity: ticket, runbook: "rotation",
			summary:     "the database credentials cannot be used",
			description: "{{ $labels.instance }} depends on its open connections or on earlier credentials. Do not restart it before you have checked its store URL.",
		},
		{
			name: "WarifuGuessing", expr: "rate(warifu_auth_throttled_total[10m]) > 0.1", wait: "10m", severity: ticket, runbook: "key-compromise",
			summary:     "clients are sending invalid API keys",
			description: "{{ $value | humanize }} requests per second are rate limited because their address sent too many invalid keys.",
		},
		{
			name: "WarifuSheds", expr: "rate(warifu_rpc_shed_total[5m]) > 0", wait: "5m", severity: ticket, runbook: "overload",
			summary:     "a server is shedding load",
			description: "{{ $labels.instance }} is rejecting {{ $value | humanize }} requests per second because too many are in flight. Completions are shed last.",
		},
		{
			name: "WarifuQuotaRefuses", expr: "sum by (quota) (increase(warifu_quota_refused_total[15m])) > 100", wait: "15m", severity: ticket, runbook: "overload",
			summary:     "a tenant is over its quota",
			description: "The {{ $labels.quota }} quota rejected {{ $value | humanize }} requests and batch items in the last 15 minutes.",
		},
		{
			name: "WarifuLostCompletions", expr: rose("warifu_lost_completions_total", 15*time.Minute), severity: ticket, runbook: "lost-completions",
			summary:     "completed events have no record",
			description: "{{ $value | humanize }} events were completed after their records were gone. They will run again if redelivered.",
		},
		{
			name: "WarifuLateRedeliveries", expr: rose("warifu_redelivery_late_total", time.Hour), severity: ticket, runbook: "windows-outgrown",
			summary:     "redeliveries are arriving late",
			description: "{{ $value | humanize }} duplicates arrived after their consumer's redelivery window.",
		},
		{
			name: "WarifuSealedUnreadable", severity: page, runbook: "sealed-results",
			expr:        rose("warifu_sealed_damaged_total", 15*time.Minute) + " or " + rose("warifu_sealed_unavailable_total", 15*time.Minute),
			summary:     "stored results cannot be decrypted",
			description: "{{ $labels.instance }} is returning DUPLICATE without the stored result.",
		},
	}
}
