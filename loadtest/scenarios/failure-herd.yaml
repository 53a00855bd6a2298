name: failure-herd
description: >-
  The only server is down for ten seconds, and its clients fail closed. When it returns,
  redeliveries raise the load to five times the usual rate.
lab: {store: embedded}
streams:
  - name: orders
    duplicates: {share: 0.5, lag: 12s}
    lease: 2s
stages:
  - {name: warm-up, for: 3s, rate: 300, warm_up: true}
  - {name: before, for: 7s, rate: 500}
  - {name: outage, for: 10s, rate: 500}
  - {name: herd, for: 5s, rate: 2500}
  - {name: after, for: 12s, rate: 500}
faults:
  - {kind: kill_replica, at: 10s, for: 10s}
thresholds:
  - "violations == 0"
  - "recovery < 10s"
  - "outage/orders: unstarted == 0%" # clients that fail closed build no backlog
  - "herd/orders: errors < 40%"      # clients fail until they detect that the server is back
  - "after/orders: errors < 1%"
  - "after/orders: intended_p99 < 1s"
