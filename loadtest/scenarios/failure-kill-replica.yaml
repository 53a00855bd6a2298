name: failure-kill-replica
description: One of two servers on PostgreSQL is killed under load and restarts five seconds later. The other keeps serving.
lab: {store: postgresql, replicas: 2}
streams:
  - name: orders
    duplicates: {share: 0.3, lag: 5s}
    lease: 2s
stages:
  - {name: warm-up, for: 4s, rate: 100, warm_up: true}
  - {name: load, for: 26s, rate: 300}
faults:
  - {kind: kill_replica, at: 10s, for: 5s, replica: 1}
thresholds:
  - "violations == 0"
  - "recovery < 10s"
  - "errors < 5%"
  - "achieved >= 90%"
