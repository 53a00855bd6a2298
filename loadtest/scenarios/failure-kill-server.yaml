name: failure-kill-server
description: A single server with the embedded store is killed under load and restarts two seconds later.
lab: {store: embedded}
streams:
  - name: orders
    duplicates: {share: 0.3, lag: 5s}
    lease: 2s
stages:
  - {name: warm-up, for: 3s, rate: 300, warm_up: true}
  - {name: load, for: 27s, rate: 1000}
faults:
  - {kind: kill_replica, at: 10s, for: 2s}
thresholds:
  - "violations == 0"
  - "recovery < 10s"
  - "errors < 25%"
  - "achieved >= 70%"
