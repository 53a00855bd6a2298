name: steady
description: Sends 2,000 claims per second for 30 seconds. A fifth of them are redeliveries.
streams:
  - name: orders
    duplicates: {share: 0.2, lag: 2s}
stages:
  - {name: warm-up, for: 5s, rate: 500, warm_up: true}
  - {name: steady, for: 30s, rate: 2000}
thresholds:
  - "violations == 0"
  - "achieved >= 98%"
  - "errors < 0.1%"
  - "intended_p99 < 500ms"
