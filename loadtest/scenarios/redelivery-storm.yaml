name: redelivery-storm
description: >
  90% of deliveries repeat an event from the last five seconds, as if a broker had lost
  its acknowledgements. Each event must still have one winner, and every replay is
  compared with the stored result byte for byte.
streams:
  - name: orders
    duplicates: {share: 0.9, lag: 5s}
    result_bytes: 512
stages:
  - {name: warm-up, for: 3s, rate: 500, warm_up: true}
  - {name: storm, for: 30s, rate: 2500}
thresholds:
  - "violations == 0"
  - "errors < 0.1%"
  - "storm: achieved >= 95%"
  - "storm: intended_p99 < 1s"
