name: ramp
description: >
  Sends claims through the Go SDK and raises the rate by about 45% per step until the
  server falls behind. The report shows the knee (the highest sustainable rate).
streams:
  - name: orders
    duplicates: {share: 0.1, lag: 2s}
stages:
  - {name: warm-up, for: 3s, rate: 500, warm_up: true}
  - name: ramp
    for: 5s
    ramp: {from: 1000, to: 60000, steps: 12}
knee: {achieved: 0.95, p99: 500ms}
thresholds:
  - "violations == 0"
  - "ramp: errors < 1%"
