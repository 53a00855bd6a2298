# The configurations of sdk/vectors/http.json, for `warifu proxy`.
routes:
  - { path: /optional, require_key: false }
  - { path: /release, server_errors: release }
  - { path: /replay, server_errors: replay }
  - { path: /statuses, final_statuses: [409, 501], retry_statuses: [404, 503] }
  - { path: /small, max_request_bytes: 16, max_response_bytes: 10 }
  - { path: /canonical, fingerprint: json, ignore_fields: [/sent_at] }
  - { path: /inbody, key_pointer: /id, require_key: false }
  - { path: /composite, key_header: X-Shop, key_pointer: /id }
  - { path: /deny, deny_headers: [x-request-id] }
  - { path: /allow, allow_headers: [content-type] }
  - { path: /waits, wait: 20s }
  - { path: /named, replayed_header: Idempotency-Replayed, problem_base: "https://example.com/#" }
  - { path: /stripe, stripe_mode: true }
  - { path: /signed-stripe, webhook: stripe, secret_files: [current, previous] }
  - { path: /signed-github, webhook: github, secret_files: [current, previous] }
  - { path: /signed-shopify, webhook: shopify, secret_files: [current, previous] }
  - { path: /signed-standard, webhook: standard, secret_files: [current, previous] }
