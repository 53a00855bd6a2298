name: failure-restart-database
description: The PostgreSQL database behind two servers crashes and restarts two seconds later.
lab: {store: postgresql, replicas: 2}
streams:
  - name: orders
    duplicates: {share: 0.3, lag: 5s}
    lease: 2s
stages:
  - {name: warm-up, for: 4s, rate: 100, warm_up: true}
  - {name: load, for: 31s, rate: 300}
faults:
  - {kind: restart_database, at: 10s, for: 2s}
thresholds:
  - "violations == 0"
  - "recovery < 15s"
  - "errors < 40%"
