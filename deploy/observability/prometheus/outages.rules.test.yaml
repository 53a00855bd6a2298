# Cases that need days of samples. The tests in
# cmd/warifu/monitoring cause each paging alert on real servers.
rule_files: [warifu.rules.yaml]
evaluation_interval: 1m
group_eval_order: [warifu-objectives, warifu]

tests:
  - name: Prometheus has never seen a server
    interval: 1m
    input_series:
      - {series: 'up{job="warifu",instance="a"}', values: '0x10'}
    promql_expr_test:
      - eval_time: 5m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="WarifuDown"}', value: 1}]

  - name: counters that are above zero at their first scrape
    interval: 1m
    input_series:
      - {series: 'warifu_ready{instance="new"}', values: '1x200'}
      - {series: 'process_start_time_seconds{instance="new"}', values: '_x120 7170x80'}
      - {series: 'warifu_unprotected_runs_total{instance="new"}', values: '_x120 1x80'}
      - {series: 'warifu_in_doubt_put_total{instance="new"}', values: '_x120 1x80'}
      - {series: 'warifu_in_doubt_untold_total{instance="new"}', values: '_x120 1x80'}
      - {series: 'warifu_filter_audit_hits_total{instance="new"}', values: '_x120 1x80'}
      - {series: 'warifu_registry_restored_total{instance="new"}', values: '_x120 1x80'}
      - {series: 'warifu_history_lost_total{instance="new"}', values: '_x120 1x80'}
      - {series: 'warifu_lost_completions_total{instance="new"}', values: '_x120 1x80'}
      - {series: 'warifu_redelivery_late_total{instance="new"}', values: '_x120 1x80'}
      - {series: 'warifu_sealed_unavailable_total{instance="new"}', values: '_x120 1x80'}
      - {series: 'warifu_history_lost_from_timestamp_seconds{instance="new"}', values: '_x120 0x80'}
      # Its counter returns to the same value before the first scrape after a restart.
      - {series: 'process_start_time_seconds{instance="restarted"}', values: '-86400x119 7170x80'}
      - {series: 'warifu_sealed_damaged_total{instance="restarted"}', values: '1x200'}
      # Prometheus begins to scrape a server whose counter rose long ago.
      - {series: 'process_start_time_seconds{instance="old"}', values: '_x120 -86400x80'}
      - {series: 'warifu_registry_restored_total{instance="old"}', values: '_x120 1x80'}
      # Its counter rose long before a restart.
      - {series: 'process_start_time_seconds{instance="upgraded"}', values: '-86400x119 7170x80'}
      - {series: 'warifu_registry_restored_total{instance="upgraded"}', values: '1x119 0x80'}
      # It was cut off from Prometheus and from its store for an hour.
      - {series: 'warifu_unprotected_runs_total{instance="isolated"}', values: '0x59 _x60 40x80'}
    promql_expr_test:
      - eval_time: 122m
        expr: count by (instance) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{instance="new"}', value: 8}
          - {labels: '{}', value: 1} # WarifuInDoubt names no server
          - {labels: '{instance="restarted"}', value: 1}
          - {labels: '{instance="isolated"}', value: 1}
      - {eval_time: 190m, expr: ALERTS, exp_samples: []}

  - name: only a server that has a journal can have a broken one
    interval: 1m
    input_series:
      - {series: 'warifu_journal_up{instance="none"}', values: '0x20'}
      - {series: 'warifu_journal_limit_bytes{instance="none"}', values: '0x20'}
      - {series: 'warifu_journal_up{instance="broken"}', values: '0x20'}
      - {series: 'warifu_journal_limit_bytes{instance="broken"}', values: '1000x20'}
    promql_expr_test:
      - eval_time: 15m
        expr: count by (instance) (ALERTS{alertname="WarifuJournalDown"})
        exp_samples: [{labels: '{instance="broken"}', value: 1}]

  - name: a breaker that probes is still open, unless no claim arrives
    interval: 1m
    input_series:
      - {series: 'warifu_breaker_state{instance="busy",state="open"}', values: '1 0 1 0 1 0'}
      - {series: 'warifu_breaker_state{instance="busy",state="half_open"}', values: '0 1 0 1 0 1'}
      - {series: 'warifu_claims_total{instance="busy",decision="failed"}', values: '0+60x5'}
      - {series: 'warifu_breaker_state{instance="idle",state="open"}', values: '1x5'}
      - {series: 'warifu_claims_total{instance="idle",decision="failed"}', values: '9x5'}
    promql_expr_test:
      - eval_time: 5m
        expr: count by (instance) (ALERTS{alertname="WarifuStoreDown",alertstate="firing"})
        exp_samples: [{labels: '{instance="busy"}', value: 1}]

  - name: a new store allocates its log
    interval: 1m
    input_series:
      - {series: 'warifu_store_free_bytes{instance="a"}', values: '20000000000-100000000x3 19700000000x120'}
    promql_expr_test:
      - {eval_time: 2h, expr: 'last_over_time(ALERTS{alertname="WarifuDiskFull"}[2h])', exp_samples: []}
