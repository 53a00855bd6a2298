name: failure-slow-database-disk
description: For ten seconds, every flush of PostgreSQL's write-ahead log takes 50 ms longer.
lab: {store: postgresql, replicas: 2}
streams:
  - name: orders
    duplicates: {share: 0.3, lag: 5s}
    lease: 2s
stages:
  - {name: warm-up, for: 4s, rate: 100, warm_up: true}
  - {name: before, for: 6s, rate: 300}
  - {name: slow, for: 10s, rate: 300}
  - {name: after, for: 15s, rate: 300}
faults:
  - {kind: slow_disk, at: 10s, for: 10s, delay: 50ms}
thresholds:
  - "violations == 0"
  - "errors < 1%"
  - "recovery < 10s"
  - "slow/orders: intended_p50 >= 30ms"
