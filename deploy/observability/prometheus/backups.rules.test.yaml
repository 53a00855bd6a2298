# This case spans two days. It has its own file, because promtool evaluates every rule at one
# interval per file, and an interval of a minute makes it slow.
rule_files: [warifu.rules.yaml]
evaluation_interval: 10m

tests:
  - name: backups stop
    interval: 4m
    input_series:
      - {series: 'warifu_backup_every_seconds{instance="daily"}', values: '86400x800'}
      - {series: 'warifu_backup_last_timestamp_seconds{instance="daily"}', values: '0x800'}
      - {series: 'warifu_backup_every_seconds{instance="by hand"}', values: '0x800'}
      - {series: 'warifu_backup_last_timestamp_seconds{instance="by hand"}', values: '0x800'}
    alert_rule_test:
      - {eval_time: 48h, alertname: WarifuBackupStale, exp_alerts: []}
      - eval_time: 49h
        alertname: WarifuBackupStale
        exp_alerts:
          - exp_labels: {severity: ticket, instance: daily}
            exp_annotations:
              summary: a backup is overdue
              description: daily should back up every 1d 0h 0m 0s, but its last backup is more than twice that old.
              runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/backups.md
