name: failure-slow-disk
description: Every sync of the embedded store takes 50 ms longer for ten seconds.
lab: {store: embedded}
streams:
  - name: orders
    duplicates: {share: 0.3, lag: 5s}
    lease: 2s
stages:
  - {name: warm-up, for: 3s, rate: 300, warm_up: true}
  - {name: before, for: 7s, rate: 1000}
  - {name: slow, for: 10s, rate: 1000}
  - {name: after, for: 12s, rate: 1000}
faults:
  - {kind: slow_disk, at: 10s, for: 10s, delay: 50ms}
thresholds:
  - "violations == 0"
  - "errors == 0%"
  - "recovery < 5s"
  - "slow/orders: intended_p50 >= 50ms" # each response waits for one or two syncs
  - "slow/orders: achieved >= 95%"      # throughput holds because claims share syncs
  - "after/orders: intended_p50 < 100ms"
