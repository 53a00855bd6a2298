name: long-handlers
description: >
  Handlers run for five seconds under three-second leases, so they depend on lease
  renewal. Redeliveries are 30% of the traffic, and many arrive while the handler runs.
streams:
  - name: reports
    call: do
    handler_time: 5s
    lease: 3s
    duplicates: {share: 0.3, lag: 8s}
stages:
  - {name: steady, for: 30s, rate: 60}
thresholds:
  - "violations == 0"
  - "errors < 0.5%"
  - "achieved >= 98%"
  - "intended_p99 < 500ms"
