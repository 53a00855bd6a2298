name: CockroachDB

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: cockroach-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  conformance:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
      - run: make build
      - name: Start one node of the version in the Compose file
        id: start
        run: |
          image=$(grep -om1 'cockroachdb/cockroach:v[0-9.]*' deploy/compose/cockroach.yaml)
          docker run --detach --name cockroach --network host --entrypoint /cockroach/cockroach "$image" \
            start-single-node --insecure --listen-addr=127.0.0.1:26257 --http-addr=127.0.0.1:8080 --logtostderr=WARNING
      - name: Create the database
        timeout-minutes: 3
        run: |
          until docker exec cockroach /cockroach/cockroach sql --insecure --host=127.0.0.1 --execute='CREATE DATABASE IF NOT EXISTS scratch'; do
            sleep 2
          done
      - run: bin/warifu conformance --store 'cockroach://root@127.0.0.1:26257/scratch?sslmode=disable' --migrate
      - if: failure() && steps.start.outcome == 'success'
        run: docker logs --tail 200 cockroach
