package main

import "fmt"

// runbooks is where the pages are that alerts lead to: docs/runbooks of the repository.
const runbooks = "https://github.com/warifu/warifu/blob/main/docs/runbooks/"

// Severities: page wakes somebody, ticket waits for the morning.
const (
	page   = "page"
	ticket = "ticket"
)

// alert is one rule that tells somebody.
type alert struct {
	name, expr, wait, severity string
	summary, description       string
	runbook                    string // a file of docs/runbooks, without its suffix
}

// served are the calls that the objective is about: what claims are made of.
const served = `method=~"Claim|BatchClaim|Complete|BatchComplete|Extend|Release"`

// failed are the codes of calls that the server, and not the caller, has to answer for.
const failed = `code=~"unavailable|internal|unknown|deadline_exceeded|data_loss|unimplemented"`

// budget is the share of calls that may fail in 30 days.
const budget = 0.001

// window is a rate over so long.
type window string

// errorRatio is the recorded share of calls that failed over a window.
func errorRatio(w window) string { return "warifu:rpc_errors:ratio_rate" + string(w) }

// windows are those that burn rates are of.
var windows = []window{"5m", "30m", "1h", "6h", "3d"}

// recording is a rule that keeps an expression under a name.
type recording struct{ name, expr string }

func recordings() (all []recording) {
	for _, w := range windows {
		all = append(all, recording{errorRatio(w), fmt.Sprintf(
			`sum(rate(warifu_rpc_requests_total{%s,%s}[%s])) / (sum(rate(warifu_rpc_requests_total{%s}[%s])) > 0)`, served, failed, w, served, w,
		)})
	}
	return all
}

// burning is an alert for a budget that is used up too fast, over a long window and, so
// that it ends when the trouble does, over a short one. Google, "The Site Reliability
// Workbook", chapter 5: a factor of 14.4 uses 2 % of 30 days in an hour, 6 uses 5 % in
// six hours, 1 uses 10 % in three days.
func burning(name string, factor float64, long, short window, severity string) alert {
	return alert{
		name: name, wait: "2m", severity: severity, runbook: "errors",
		expr:    fmt.Sprintf("%s > %g and %s > %g", errorRatio(long), factor*budget, errorRatio(short), factor*budget),
		summary: fmt.Sprintf("calls fail %g times as often as %g %% over %s allow", factor, 100*budget, "30 days"),
		description: fmt.Sprintf(`{{ $value | humanizePercentage }} of the calls that claims are made of failed over %s. `+
			`Clients that are FAIL_CLOSED do not run their events meanwhile.`, long),
	}
}

func alerts() []alert {
	return []alert{
		burning("WarifuErrorBudgetBurnsFast", 14.4, "1h", "5m", page),
		burning("WarifuErrorBudgetBurns", 6, "6h", "30m", page),
		burning("WarifuErrorBudgetLeaks", 1, "3d", "6h", ticket),
		{
			name: "WarifuNotReady", expr: "warifu_ready == 0", wait: "5m", severity: page, runbook: "not-ready",
			summary: "a server takes no claims", description: "{{ $labels.instance }} has not been ready for five minutes.",
		},
		{
			name: "WarifuStoreDown", expr: `warifu_store_up == 0 or warifu_breaker_state{state="open"} == 1`, wait: "1m", severity: page, runbook: "store-down",
			summary: "the store does not answer", description: "{{ $labels.instance }} cannot ask its store. Consumers get their failure policy.",
		},
		{
			name: "WarifuUnprotectedRuns", expr: "increase(warifu_unprotected_runs_total[10m]) > 0", severity: page, runbook: "unprotected-runs",
			summary: "events run without protection", description: "{{ $value | humanize }} claims were answered UNPROTECTED in ten minutes: their events may run twice.",
		},
		{
			name: "WarifuJournalDown", expr: "warifu_journal_up == 0", wait: "10m", severity: ticket, runbook: "unprotected-runs",
			summary: "the journal takes no entries", description: "Consumers that are FAIL_OPEN fail closed on {{ $labels.instance }}.",
		},
		{
			name: "WarifuJournalUnsettled", expr: "min_over_time(warifu_journal_entries[30m]) > 0", severity: ticket, runbook: "unprotected-runs",
			summary: "unprotected runs are not reconciled", description: "{{ $value | humanize }} runs have waited on {{ $labels.instance }} for half an hour.",
		},
		{
			name: "WarifuInDoubt", expr: "increase(warifu_in_doubt_put_total[15m]) > 0", severity: ticket, runbook: "in-doubt",
			summary: "claims are in doubt", description: "Of {{ $value | humanize }} events nobody knows whether their effect happened: somebody has to decide.",
		},
		{
			name: "WarifuInDoubtLags", expr: "warifu_in_doubt_lag_seconds > 300", wait: "10m", severity: ticket, runbook: "in-doubt",
			summary: "lapsed leases are not looked at", description: "A lease under HOLD has been over for {{ $value | humanizeDuration }}, and its claim is not put in doubt.",
		},
		{
			name: "WarifuInDoubtUntold", expr: "increase(warifu_in_doubt_untold_total[30m]) > 0", severity: ticket, runbook: "in-doubt",
			summary: "the webhook was not told", description: "{{ $value | humanize }} claims in doubt are unknown to whoever listens to the webhook.",
		},
		{
			name: "WarifuBackupStale", severity: ticket, wait: "30m", runbook: "backups",
			expr:    "warifu_backup_every_seconds > 0 and time() - warifu_backup_last_timestamp_seconds > 2 * warifu_backup_every_seconds",
			summary: "backups are not made", description: "{{ $labels.instance }} is to make a backup every {{ $value | humanizeDuration }}, and the last one is twice as old.",
		},
		{
			name: "WarifuSweepLags", expr: "warifu_sweep_lag_seconds > 7200", wait: "30m", severity: ticket, runbook: "sweep-lag",
			summary: "expired records are not deleted", description: "A record has been due for {{ $value | humanizeDuration }}. Disk and filter grow.",
		},
		{
			name: "WarifuSweepPaused", expr: "warifu_sweep_paused == 1", wait: "4h", severity: ticket, runbook: "sweep-lag",
			summary: "sweeps were paused and left", description: "Somebody paused the sweeps more than four hours ago.",
		},
		{
			name: "WarifuClockSuspect", expr: "warifu_store_clock_suspect == 1 or warifu_sweep_clock_suspect == 1 or warifu_in_doubt_clock_suspect == 1", wait: "5m",
			severity: page, runbook: "clock",
			summary: "the store's clock jumped", description: "Leases are not taken over and nothing is deleted until it is confirmed.",
		},
		{
			name: "WarifuFilterSaturated", severity: ticket, wait: "1h", runbook: "filter-saturated",
			expr:    "rate(warifu_filter_false_positives_total[30m]) / (rate(warifu_filter_false_positives_total[30m]) + rate(warifu_filter_skipped_reads_total[30m]) > 1) > 0.05",
			summary: "the filter spares few reads", description: "{{ $value | humanizePercentage }} of fresh keys are read all the same. Answers are right; claims are slower.",
		},
		{
			name: "WarifuFilterWrong", expr: "increase(warifu_filter_audit_hits_total[10m]) > 0", severity: page, runbook: "filter-saturated",
			summary: "the filter denied a key that is stored", description: "Memory or disk is corrupt on {{ $labels.instance }}: take the server out now.",
		},
		{
			name: "WarifuDiskFull", severity: page, wait: "5m", runbook: "disk-full",
			expr:    "warifu_store_free_bytes < 5e9 or predict_linear(warifu_store_free_bytes[6h], 24 * 3600) < 1e9",
			summary: "the store's disk is full, or will be within a day", description: "Below 1 GiB new claims are refused, below 256 MiB results are dropped.",
		},
		{
			name: "WarifuRestored", expr: "increase(warifu_registry_restored_total[10m]) > 0", severity: page, runbook: "restore",
			summary: "the store went back in time", description: "What was handled since would be granted as new: mark the restore now.",
		},
		{
			name: "WarifuHistoryLost", severity: page, runbook: "failover",
			expr:    "warifu_history_lost_from_timestamp_seconds and increase(warifu_history_lost_total[30m]) > 0",
			summary: "the database lost acknowledged commits",
			description: "Events completed from {{ $value | humanizeTimestamp }} until " +
				`{{ with printf "warifu_history_lost_until_timestamp_seconds{instance=%q}" $labels.instance | query }}{{ . | first | value | humanizeTimestamp }}{{ end }} look new.`,
		},
		{
			name: "WarifuRestoreOpen", expr: "warifu_restore_open == 1", wait: "1h", severity: ticket, runbook: "restore",
			summary: "a restore is marked and not accepted", description: "Claims without event_time on keys that are not stored, or unfinished in the backup, are refused.",
		},
		{
			name: "WarifuDirectoryStale", expr: "warifu_directory_age_seconds > 30", wait: "2m", severity: ticket, runbook: "directory",
			summary: "revoked keys still work", description: "{{ $labels.instance }} last heard of tenants and keys {{ $value | humanizeDuration }} ago.",
		},
		{
			name: "WarifuDirectoryFaulty", expr: "warifu_directory_faulty_rows > 0", wait: "5m", severity: ticket, runbook: "directory",
			summary: "rows of the registry cannot be read", description: "{{ $value | humanize }} tenants, consumers or keys are left out.",
		},
		{
			name: "WarifuGuessing", expr: "rate(warifu_auth_throttled_total[10m]) > 0.1", wait: "10m", severity: ticket, runbook: "key-compromise",
			summary: "somebody tries keys", description: "Addresses that send keys which are not valid are told to stop, {{ $value | humanize }} times a second.",
		},
		{
			name: "WarifuSheds", expr: "rate(warifu_rpc_shed_total[5m]) > 0", wait: "5m", severity: ticket, runbook: "overload",
			summary: "calls are refused because too many are in flight", description: "{{ $value | humanize }} a second on {{ $labels.instance }}. Claims are shed last.",
		},
		{
			name: "WarifuQuotaRefuses", expr: "sum by (quota) (increase(warifu_quota_refused_total[15m])) > 100", wait: "15m", severity: ticket, runbook: "overload",
			summary: "a tenant is over its quota", description: "{{ $value | humanize }} calls and items were refused for {{ $labels.quota }} in a quarter of an hour.",
		},
		{
			name: "WarifuLostCompletions", expr: "increase(warifu_lost_completions_total[15m]) > 0", severity: ticket, runbook: "lost-completions",
			summary: "completions met no record", description: "{{ $value | humanize }} effects happened and nothing remembers them: they run again if their events come again.",
		},
		{
			name: "WarifuLateRedeliveries", expr: "increase(warifu_redelivery_late_total[1h]) > 0", severity: ticket, runbook: "windows-outgrown",
			summary: "events come again after their window", description: "{{ $value | humanize }} duplicates came later than their consumer's redelivery window.",
		},
		{
			name: "WarifuSealedUnreadable", expr: "increase(warifu_sealed_damaged_total[15m]) > 0 or increase(warifu_sealed_unavailable_total[15m]) > 0", severity: page, runbook: "sealed-results",
			summary: "sealed results do not open", description: "Duplicates are answered without their results on {{ $labels.instance }}.",
		},
	}
}
