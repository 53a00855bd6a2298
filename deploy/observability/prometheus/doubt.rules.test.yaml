# The alerts about claims in doubt follow the stored count, not the servers that report it.
rule_files: [warifu.rules.yaml]
evaluation_interval: 1m
group_eval_order: [warifu-objectives, warifu]

tests:
  - name: two servers raise one alert, which lasts until the claims are resolved
    interval: 1m
    input_series:
      - {series: 'warifu_in_doubt_claims{job="w",instance="a"}', values: '0x4 37x179 0x20'}
      - {series: 'warifu_in_doubt_claims{job="w",instance="b"}', values: '0x4 37x179 0x20'}
      - {series: 'warifu_in_doubt_count_age_seconds{job="w",instance="a"}', values: '3x205'}
      - {series: 'warifu_in_doubt_count_age_seconds{job="w",instance="b"}', values: '3x205'}
      # A claim that was marked and resolved just before the end must not prolong the alert.
      - {series: 'warifu_in_doubt_put_total{job="w",instance="a"}', values: '0x4 37x177 38x22'}
    alert_rule_test:
      - {eval_time: 4m, alertname: WarifuInDoubt}
      - eval_time: 3h
        alertname: WarifuInDoubt
        exp_alerts:
          - exp_labels: {job: w, severity: ticket}
            exp_annotations:
              summary: claims are in doubt
              description: 37 events may or may not have had their effect. An operator must resolve or retry them.
              runbook_url: https://github.com/warifu/warifu/blob/main/docs/runbooks/in-doubt.md
      - {eval_time: 186m, alertname: WarifuInDoubt}

  - name: the alert outlasts its servers, and a replaced server's count does not revive it
    interval: 1m
    input_series:
      - {series: 'warifu_in_doubt_claims{job="w",instance="old"}', values: '37x9 stale'}
      - {series: 'warifu_in_doubt_claims{job="w",instance="new"}', values: '_x120 37x9 0x9 stale'}
    promql_expr_test:
      - eval_time: 129m
        expr: count_over_time(ALERTS{alertname="WarifuInDoubt",alertstate="firing"}[119m30s])
        exp_samples: [{labels: '{alertname="WarifuInDoubt",alertstate="firing",job="w",severity="ticket"}', value: 120}]
      - {eval_time: 3h, expr: 'last_over_time(ALERTS{alertname="WarifuInDoubt"}[45m])', exp_samples: []}

  - name: an old count holds the alert only if no server has a newer one
    interval: 1m
    input_series:
      - {series: 'warifu_in_doubt_claims{job="one-cut-off",instance="a"}', values: '37x60'}
      - {series: 'warifu_in_doubt_count_age_seconds{job="one-cut-off",instance="a"}', values: '0+60x60'}
      - {series: 'warifu_in_doubt_claims{job="one-cut-off",instance="b"}', values: '37x5 0x54'}
      - {series: 'warifu_in_doubt_count_age_seconds{job="one-cut-off",instance="b"}', values: '3x60'}
      - {series: 'warifu_in_doubt_claims{job="all-cut-off",instance="c"}', values: '37x60'}
      - {series: 'warifu_in_doubt_count_age_seconds{job="all-cut-off",instance="c"}', values: '0+60x60'}
      - {series: 'warifu_in_doubt_claims{job="all-cut-off",instance="d"}', values: '37x60'}
      - {series: 'warifu_in_doubt_count_age_seconds{job="all-cut-off",instance="d"}', values: '0+60x60'}
    promql_expr_test:
      - eval_time: 1h
        expr: count by (alertname, job) (ALERTS{alertname=~"WarifuInDoubt.*",alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="WarifuInDoubt",job="all-cut-off"}', value: 1}
          - {labels: '{alertname="WarifuInDoubtUncounted",job="all-cut-off"}', value: 1}

  - name: each installation has its own alerts, also if its servers have no gauge yet
    interval: 1m
    input_series:
      - {series: 'warifu_in_doubt_claims{job="w",namespace="live",instance="a"}', values: '2x20'}
      - {series: 'warifu_in_doubt_claims{job="w",namespace="test",instance="b"}', values: '0x20'}
      - {series: 'warifu_in_doubt_put_total{job="w",namespace="uncounted",instance="c"}', values: '0x9 5x10'}
      - {series: 'warifu_in_doubt_put_total{job="w",namespace="uncounted",instance="d"}', values: '0x9 4x10'}
      - {series: 'warifu_in_doubt_lag_seconds{job="w",namespace="uncounted",instance="c"}', values: '400x20'}
      - {series: 'warifu_in_doubt_lag_seconds{job="w",namespace="uncounted",instance="d"}', values: '400x20'}
    promql_expr_test:
      - eval_time: 15m
        expr: count by (alertname, namespace) (ALERTS{alertname=~"WarifuInDoubt.*",alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="WarifuInDoubt",namespace="live"}', value: 1}
          - {labels: '{alertname="WarifuInDoubt",namespace="uncounted"}', value: 1}
          - {labels: '{alertname="WarifuInDoubtLags",namespace="uncounted"}', value: 1}

  - name: failed scrapes after the last resolution do not raise the alert again
    interval: 1m
    input_series:
      - {series: 'warifu_in_doubt_claims{job="w",instance="a"}', values: '0 3 3 0 0 stale'}
      - {series: 'warifu_in_doubt_put_total{job="w",instance="a"}', values: '0 3 3 3 3 stale'}
    promql_expr_test:
      - eval_time: 9m
        expr: ALERTS{alertname="WarifuInDoubt"}
        exp_samples: []
