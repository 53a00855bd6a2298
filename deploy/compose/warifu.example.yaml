# Copy this file to warifu.yaml, then generate an API key for the tenant:
#
#   docker compose -f deploy/compose/cockroach.yaml run --rm --no-deps migrate keys new
#
# The command prints the key for your clients, and the id and secret_sha256 to paste below.
tenants:
  - id: 1
    name: shop
    keys:
      - id: "the id that was printed"
        secret_sha256: "the 64 digits that were printed"
        scopes: [claim, read]
    consumers:
      - name: inventory
        redelivery_window: 4h
