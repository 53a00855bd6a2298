# Written by `make observability` from alerts.go; change it there.
groups:
    - name: warifu-objectives
      rules:
        - record: warifu:rpc_errors:ratio_rate5m
          expr: sum(rate(warifu_rpc_requests_total{method=~"Claim|BatchClaim|Complete|BatchComplete|Extend|Release",code=~"unavailable|internal|unknown|deadline_exceeded|data_loss|unimplemented"}[5m])) / (sum(rate(warifu_rpc_requests_total{method=~"Claim|BatchClaim|Complete|BatchComplete|Extend|Release"}[5m])) > 0)
        - record: warifu:rpc_errors:ratio_rate30m
          expr: sum(rate(warifu_rpc_requests_total{method=~"Claim|BatchClaim|Complete|BatchComplete|Extend|Release",code=~"unavailable|internal|unknown|deadline_exceeded|data_loss|unimplemented"}[30m])) / (sum(rate(warifu_rpc_requests_total{method=~"Claim|BatchClaim|Complete|BatchComplete|Extend|Release"}[30m])) > 0)
        - record: warifu:rpc_errors:ratio_rate1h
          expr: sum(rate(warifu_rpc_requests_total{method=~"Claim|BatchClaim|Complete|BatchComplete|Extend|Release",code=~"unavailable|internal|unknown|deadline_exceeded|data_loss|unimplemented"}[1h])) / (sum(rate(warifu_rpc_requests_total{method=~"Claim|BatchClaim|Complete|BatchComplete|Extend|Release"}[1h])) > 0)
        - record: warifu:rpc_errors:ratio_rate6h
          expr: sum(rate(warifu_rpc_requests_total{method=~"Claim|BatchClaim|Complete|BatchComplete|Extend|Release",code=~"unavailable|internal|unknown|deadline_exceeded|data_loss|unimplemented"}[6h])) / (sum(rate(warifu_rpc_requests_total{method=~"Claim|BatchClaim|Complete|BatchComplete|Extend|Release"}[6h])) > 0)
        - record: warifu:rpc_errors:ratio_rate3d
          expr: sum(rate(warifu_rpc_requests_total{method=~"Claim|BatchClaim|Complete|BatchComplete|Extend|Release",code=~"unavailable|internal|unknown|deadline_exceeded|data_loss|unimplemented"}[3d])) / (sum(rate(warifu_rpc_requests_total{method=~"Claim|BatchClaim|Complete|BatchComplete|Extend|Release"}[3d])) > 0)
    - name: warifu
      rules:
        - alert: WarifuErrorBudgetBurnsFast
          expr: warifu:rpc_errors:ratio_rate1h > 0.014400000000000001 and warifu:rpc_errors:ratio_rate5m > 0.014400000000000001
          for: 2m
          labels:
            severity: page
          annotations:
            description: '{{ $value | humanizePercentage }} of the calls that claims are made of failed over 1h. Clients that are FAIL_CLOSED do not run their events meanwhile.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/errors.md
            summary: calls fail 14.4 times as often as 0.1 % over 30 days allow
        - alert: WarifuErrorBudgetBurns
          expr: warifu:rpc_errors:ratio_rate6h > 0.006 and warifu:rpc_errors:ratio_rate30m > 0.006
          for: 2m
          labels:
            severity: page
          annotations:
            description: '{{ $value | humanizePercentage }} of the calls that claims are made of failed over 6h. Clients that are FAIL_CLOSED do not run their events meanwhile.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/errors.md
            summary: calls fail 6 times as often as 0.1 % over 30 days allow
        - alert: WarifuErrorBudgetLeaks
          expr: warifu:rpc_errors:ratio_rate3d > 0.001 and warifu:rpc_errors:ratio_rate6h > 0.001
          for: 2m
          labels:
            severity: ticket
          annotations:
            description: '{{ $value | humanizePercentage }} of the calls that claims are made of failed over 3d. Clients that are FAIL_CLOSED do not run their events meanwhile.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/errors.md
            summary: calls fail 1 times as often as 0.1 % over 30 days allow
        - alert: WarifuNotReady
          expr: warifu_ready == 0
          for: 5m
          labels:
            severity: page
          annotations:
            description: '{{ $labels.instance }} has not been ready for five minutes.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/not-ready.md
            summary: a server takes no claims
        - alert: WarifuStoreDown
          expr: warifu_store_up == 0 or warifu_breaker_state{state="open"} == 1
          for: 1m
          labels:
            severity: page
          annotations:
            description: '{{ $labels.instance }} cannot ask its store. Consumers get their failure policy.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/store-down.md
            summary: the store does not answer
        - alert: WarifuUnprotectedRuns
          expr: increase(warifu_unprotected_runs_total[10m]) > 0
          labels:
            severity: page
          annotations:
            description: '{{ $value | humanize }} claims were answered UNPROTECTED in ten minutes: their events may run twice.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/unprotected-runs.md
            summary: events run without protection
        - alert: WarifuJournalDown
          expr: warifu_journal_up == 0
          for: 10m
          labels:
            severity: ticket
          annotations:
            description: Consumers that are FAIL_OPEN fail closed on {{ $labels.instance }}.
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/unprotected-runs.md
            summary: the journal takes no entries
        - alert: WarifuJournalUnsettled
          expr: min_over_time(warifu_journal_entries[30m]) > 0
          labels:
            severity: ticket
          annotations:
            description: '{{ $value | humanize }} runs have waited on {{ $labels.instance }} for half an hour.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/unprotected-runs.md
            summary: unprotected runs are not reconciled
        - alert: WarifuInDoubt
          expr: increase(warifu_in_doubt_put_total[15m]) > 0
          labels:
            severity: ticket
          annotations:
            description: 'Of {{ $value | humanize }} events nobody knows whether their effect happened: somebody has to decide.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/in-doubt.md
            summary: claims are in doubt
        - alert: WarifuInDoubtLags
          expr: warifu_in_doubt_lag_seconds > 300
          for: 10m
          labels:
            severity: ticket
          annotations:
            description: A lease under HOLD has been over for {{ $value | humanizeDuration }}, and its claim is not put in doubt.
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/in-doubt.md
            summary: lapsed leases are not looked at
        - alert: WarifuInDoubtUntold
          expr: increase(warifu_in_doubt_untold_total[30m]) > 0
          labels:
            severity: ticket
          annotations:
            description: '{{ $value | humanize }} claims in doubt are unknown to whoever listens to the webhook.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/in-doubt.md
            summary: the webhook was not told
        - alert: WarifuBackupStale
          expr: warifu_backup_every_seconds > 0 and time() - warifu_backup_last_timestamp_seconds > 2 * warifu_backup_every_seconds
          for: 30m
          labels:
            severity: ticket
          annotations:
            description: '{{ $labels.instance }} is to make a backup every {{ $value | humanizeDuration }}, and the last one is twice as old.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/backups.md
            summary: backups are not made
        - alert: WarifuSweepLags
          expr: warifu_sweep_lag_seconds > 7200
          for: 30m
          labels:
            severity: ticket
          annotations:
            description: A record has been due for {{ $value | humanizeDuration }}. Disk and filter grow.
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/sweep-lag.md
            summary: expired records are not deleted
        - alert: WarifuSweepPaused
          expr: warifu_sweep_paused == 1
          for: 4h
          labels:
            severity: ticket
          annotations:
            description: Somebody paused the sweeps more than four hours ago.
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/sweep-lag.md
            summary: sweeps were paused and left
        - alert: WarifuClockSuspect
          expr: warifu_store_clock_suspect == 1 or warifu_sweep_clock_suspect == 1 or warifu_in_doubt_clock_suspect == 1
          for: 5m
          labels:
            severity: page
          annotations:
            description: Leases are not taken over and nothing is deleted until it is confirmed.
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/clock.md
            summary: the store's clock jumped
        - alert: WarifuFilterSaturated
          expr: rate(warifu_filter_false_positives_total[30m]) / (rate(warifu_filter_false_positives_total[30m]) + rate(warifu_filter_skipped_reads_total[30m]) > 1) > 0.05
          for: 1h
          labels:
            severity: ticket
          annotations:
            description: '{{ $value | humanizePercentage }} of fresh keys are read all the same. Answers are right; claims are slower.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/filter-saturated.md
            summary: the filter spares few reads
        - alert: WarifuFilterWrong
          expr: increase(warifu_filter_audit_hits_total[10m]) > 0
          labels:
            severity: page
          annotations:
            description: 'Memory or disk is corrupt on {{ $labels.instance }}: take the server out now.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/filter-saturated.md
            summary: the filter denied a key that is stored
        - alert: WarifuDiskFull
          expr: warifu_store_free_bytes < 5e9 or predict_linear(warifu_store_free_bytes[6h], 24 * 3600) < 1e9
          for: 5m
          labels:
            severity: page
          annotations:
            description: Below 1 GiB new claims are refused, below 256 MiB results are dropped.
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/disk-full.md
            summary: the store's disk is full, or will be within a day
        - alert: WarifuRestored
          expr: increase(warifu_registry_restored_total[10m]) > 0
          labels:
            severity: page
          annotations:
            description: 'What was handled since would be granted as new: mark the restore now.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/restore.md
            summary: the store went back in time
        - alert: WarifuHistoryLost
          expr: warifu_history_lost_from_timestamp_seconds and increase(warifu_history_lost_total[30m]) > 0
          labels:
            severity: page
          annotations:
            description: Events completed from {{ $value | humanizeTimestamp }} until {{ with printf "warifu_history_lost_until_timestamp_seconds{instance=%q}" $labels.instance | query }}{{ . | first | value | humanizeTimestamp }}{{ end }} look new.
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/failover.md
            summary: the database lost acknowledged commits
        - alert: WarifuRestoreOpen
          expr: warifu_restore_open == 1
          for: 1h
          labels:
            severity: ticket
          annotations:
            description: Claims without event_time on keys that are not stored, or unfinished in the backup, are refused.
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/restore.md
            summary: a restore is marked and not accepted
        - alert: WarifuDirectoryStale
          expr: warifu_directory_age_seconds > 30
          for: 2m
          labels:
            severity: ticket
          annotations:
            description: '{{ $labels.instance }} last heard of tenants and keys {{ $value | humanizeDuration }} ago.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/directory.md
            summary: revoked keys still work
        - alert: WarifuDirectoryFaulty
          expr: warifu_directory_faulty_rows > 0
          for: 5m
          labels:
            severity: ticket
          annotations:
            description: '{{ $value | humanize }} tenants, consumers or keys are left out.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/directory.md
            summary: rows of the registry cannot be read
        - alert: WarifuGuessing
          expr: rate(warifu_auth_throttled_total[10m]) > 0.1
          for: 10m
          labels:
            severity: ticket
          annotations:
            description: Addresses that send keys which are not valid are told to stop, {{ $value | humanize }} times a second.
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/key-compromise.md
            summary: somebody tries keys
        - alert: WarifuSheds
          expr: rate(warifu_rpc_shed_total[5m]) > 0
          for: 5m
          labels:
            severity: ticket
          annotations:
            description: '{{ $value | humanize }} a second on {{ $labels.instance }}. Claims are shed last.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/overload.md
            summary: calls are refused because too many are in flight
        - alert: WarifuQuotaRefuses
          expr: sum by (quota) (increase(warifu_quota_refused_total[15m])) > 100
          for: 15m
          labels:
            severity: ticket
          annotations:
            description: '{{ $value | humanize }} calls and items were refused for {{ $labels.quota }} in a quarter of an hour.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/overload.md
            summary: a tenant is over its quota
        - alert: WarifuLostCompletions
          expr: increase(warifu_lost_completions_total[15m]) > 0
          labels:
            severity: ticket
          annotations:
            description: '{{ $value | humanize }} effects happened and nothing remembers them: they run again if their events come again.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/lost-completions.md
            summary: completions met no record
        - alert: WarifuLateRedeliveries
          expr: increase(warifu_redelivery_late_total[1h]) > 0
          labels:
            severity: ticket
          annotations:
            description: '{{ $value | humanize }} duplicates came later than their consumer''s redelivery window.'
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/windows-outgrown.md
            summary: events come again after their window
        - alert: WarifuSealedUnreadable
          expr: increase(warifu_sealed_damaged_total[15m]) > 0 or increase(warifu_sealed_unavailable_total[15m]) > 0
          labels:
            severity: page
          annotations:
            description: Duplicates are answered without their results on {{ $labels.instance }}.
            runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/sealed-results.md
            summary: sealed results do not open
