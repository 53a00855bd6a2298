name: calibrate
description: >
  Produces the report that `warifu plan capacity` needs. It measures unbatched HTTP calls
  and fleets of 32, 4 and 1 SDK clients, whose batch sizes differ. A small server need not keep
  up with their highest rates. It then finds the knee (the highest sustainable rate) for
  large batches, and measures at 25%, 50%, 75%, 100% and 200% of it.
streams:
  - name: batches
    call: batch
    batch_max: 200
    senders: 4
    duplicates: {share: 0.1, lag: 2s}
    # Large enough for the backlog at twice the knee. Further arrivals count as unstarted.
    backlog_max: 2000000
    stages: [warm-up, ramp, quarter, half, three-quarters, knee, twice]
  - name: unbatched
    call: unary
    in_flight_max: 128
    duplicates: {share: 0.1, lag: 2s}
    stages: [unbatched-500, unbatched-1500, unbatched-4000, unbatched-12000]
  - name: many
    clients: 32
    in_flight_max: 512
    duplicates: {share: 0.1, lag: 2s}
    stages: [warm-up, many-1000, many-3000, many-8000, many-24000]
  - name: few
    clients: 4
    in_flight_max: 512
    duplicates: {share: 0.1, lag: 2s}
    stages: [few-500, few-3000, few-12000]
  - name: one
    clients: 1
    in_flight_max: 512
    duplicates: {share: 0.1, lag: 2s}
    stages: [one-1500, one-6000, one-24000]
stages:
  - {name: warm-up, for: 3s, rate: 1000, warm_up: true}
  # The kinds of traffic alternate, so that a drift in the machine's speed affects all alike.
  - {name: unbatched-500, for: 3s, rate: 500}
  - {name: many-1000, for: 3s, rate: 1000}
  - {name: few-500, for: 3s, rate: 500}
  - {name: one-1500, for: 3s, rate: 1500}
  - {name: unbatched-1500, for: 3s, rate: 1500}
  - {name: many-3000, for: 3s, rate: 3000}
  - {name: few-3000, for: 3s, rate: 3000}
  - {name: one-6000, for: 3s, rate: 6000}
  - {name: unbatched-4000, for: 3s, rate: 4000}
  - {name: many-8000, for: 3s, rate: 8000}
  - {name: few-12000, for: 3s, rate: 12000}
  - {name: one-24000, for: 3s, rate: 24000}
  - {name: unbatched-12000, for: 3s, rate: 12000}
  - {name: many-24000, for: 3s, rate: 24000}
  - name: ramp
    for: 3s
    ramp: {from: 2000, to: 400000, steps: 12}
  - {name: quarter, for: 5s, of_knee: 0.25}
  - {name: half, for: 5s, of_knee: 0.5}
  - {name: three-quarters, for: 5s, of_knee: 0.75}
  - {name: knee, for: 5s, of_knee: 1}
  - {name: twice, for: 5s, of_knee: 2}
knee: {achieved: 0.95, p99: 500ms}
thresholds:
  - "violations == 0"
  - "quarter: achieved >= 95%"
  - "half: achieved >= 95%"
  - "half: intended_p99 < 1s"
  - "half: errors < 0.1%"
