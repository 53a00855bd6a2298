name: noisy-tenant
description: >
  A quiet tenant sends 100 claims per second. In the last stage, a noisy tenant adds
  3,000 per second in batches, which must not slow the quiet tenant. Create both tenants
  with `warifu loadtest prepare`, then pass --key quiet=FILE --key noisy=FILE.
streams:
  - name: quiet
    tenant: quiet
    rate: 100
    arrivals: even
  - name: noisy
    tenant: noisy
    rate: 3000
    call: batch
    batch_max: 100
    stages: [together]
stages:
  - {name: warm-up, for: 3s, warm_up: true}
  - {name: alone, for: 15s}
  - {name: together, for: 20s}
thresholds:
  - "violations == 0"
  - "alone/quiet: intended_p99 < 500ms"
  - "together/quiet: intended_p99 < 500ms"
  - "/quiet: errors < 0.1%"
