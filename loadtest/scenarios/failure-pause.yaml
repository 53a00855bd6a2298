name: failure-pause
description: >-
  One of two servers on PostgreSQL is paused for six seconds, which is three lease
  periods. It then resumes its in-flight requests, although the other server may have
  granted the same events again.
lab: {store: postgresql, replicas: 2}
streams:
  - name: orders
    duplicates: {share: 0.5, lag: 8s}
    lease: 2s
    share: 3
  - name: long
    call: do
    handler_time: 1500ms
    duplicates: {share: 0.5, lag: 8s}
    lease: 2s
stages:
  - {name: warm-up, for: 4s, rate: 80, warm_up: true}
  - {name: load, for: 31s, rate: 240}
faults:
  - {kind: pause_replica, at: 10s, for: 6s, replica: 1}
thresholds:
  - "violations == 0"
  - "recovery < 10s"
  - "errors < 30%"
  - "achieved >= 70%"
