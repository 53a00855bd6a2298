name: large-results
description: >
  Most results are 64 KiB, and a tenth are 256 KiB, the default limit. Half of all
  deliveries replay a stored result. The bottleneck is data volume, so check the
  server's network and disk figures in the report.
streams:
  - name: documents
    result_bytes: 65536
    share: 9
    duplicates: {share: 0.5, lag: 3s}
  - name: images
    result_bytes: 262144
    share: 1
    duplicates: {share: 0.5, lag: 3s}
stages:
  - {name: warm-up, for: 3s, rate: 20, warm_up: true}
  - {name: large, for: 20s, rate: 60}
thresholds:
  - "violations == 0"
  - "errors < 0.5%"
  - "achieved >= 95%"
  - "intended_p99 < 1s"
