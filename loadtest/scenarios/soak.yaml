name: soak
description: >
  Runs for eight hours at a constant rate to reveal memory growth, compaction costs and
  gradual slowdowns. The report charts the server's memory, disk and record count. The
  server needs disk space for about 30 million records.
streams:
  - name: orders
    duplicates: {share: 0.2, lag: 1m}
    result_bytes: 128
  - name: reports
    call: do
    rate: 5
    handler_time: 20s
stages:
  - {name: warm-up, for: 1m, rate: 500, warm_up: true}
  - {name: first-hour, for: 1h, rate: 1200}
  - {name: middle, for: 6h, rate: 1200}
  - {name: last-hour, for: 1h, rate: 1200}
thresholds:
  - "violations == 0"
  - "errors < 0.1%"
  - "achieved >= 99%"
  - "first-hour: intended_p99 < 500ms"
  - "last-hour: intended_p99 < 500ms"
