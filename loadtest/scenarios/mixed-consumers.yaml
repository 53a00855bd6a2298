name: mixed-consumers
description: >
  Three consumers run at the same time, one with the default policy, one that holds a
  claim when its lease expires, and one with sliding retention. The streams use SDK
  calls, Do, batch requests and single requests.
streams:
  - {name: orders, share: 5, duplicates: {share: 0.2, lag: 2s}}
  - name: payments
    consumer: loadtest-hold
    call: do
    handler_time: 50ms
    share: 2
    duplicates: {share: 0.1, lag: 2s}
  - name: clicks
    consumer: loadtest-other
    call: batch
    batch_max: 100
    share: 10
    duplicates: {share: 0.4, lag: 1s}
  - name: webhooks
    call: unary
    share: 1
    in_flight_max: 256
stages:
  - {name: warm-up, for: 3s, rate: 300, warm_up: true}
  - {name: mixed, for: 30s, rate: 900}
thresholds:
  - "violations == 0"
  - "errors < 3%" # on a small machine, the server may shed load
  - "mixed/orders: intended_p99 < 1s"
  - "mixed/payments: intended_p99 < 1s"
  - "mixed/clicks: achieved >= 95%"
