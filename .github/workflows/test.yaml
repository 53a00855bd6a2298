name: Test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The checks need Debian's packages. --init reaps the orphans of killed servers.
    container:
      image: golang:1.27-bookworm
      options: --init --shm-size=2g # for PostgreSQL
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the compatibility checks build the last release
          persist-credentials: false
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --system --add safe.directory '*'
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      # For the linters.
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-version: 2.10.0-0
          init-shell: none
      - run: .ci/run
