name: spike
description: >
  The rate rises tenfold for ten seconds, as if a blocked queue had been released.
  Latency must be normal before and after the spike.
streams:
  - name: orders
    duplicates: {share: 0.1, lag: 2s}
stages:
  - {name: warm-up, for: 3s, rate: 400, warm_up: true}
  - {name: before, for: 15s, rate: 400}
  - {name: spike, for: 10s, rate: 4000}
  - {name: after, for: 15s, rate: 400}
thresholds:
  - "violations == 0"
  - "errors < 0.5%"
  - "unstarted < 1%"
  - "before: intended_p99 < 500ms"
  - "after: intended_p99 < 500ms"
