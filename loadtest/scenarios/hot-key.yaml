name: hot-key
description: >
  Many clients claim the same events. In the first stage, one event is completed at once,
  so later claims get DUPLICATE. In the second, one handler runs for the whole stage, so
  other claims get IN_PROGRESS. In the third, traffic follows a Zipf distribution over
  10,000 events.
streams:
  - {name: one, keys: uniform, space: 1, stages: [one]}
  - name: one-busy
    call: do
    keys: uniform
    space: 1
    handler_time: 15s
    stages: [one-busy]
  - {name: zipf, keys: zipf, space: 10000, exponent: 1.2, stages: [warm-up, zipf]}
stages:
  - {name: warm-up, for: 2s, rate: 200, warm_up: true}
  - {name: one, for: 15s, rate: 1500}
  - {name: one-busy, for: 15s, rate: 500}
  - {name: zipf, for: 20s, rate: 1000}
thresholds:
  - "violations == 0"
  - "errors < 0.1%"
  - "one: intended_p99 < 500ms"
  - "one-busy: intended_p99 < 500ms"
  - "zipf: intended_p99 < 1s"
