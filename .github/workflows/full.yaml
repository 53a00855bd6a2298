name: Full test

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The checks need root and Debian's packages. --init reaps the orphans of killed servers.
    # PostgreSQL and Chromium need the shared memory, and buildah mounts file systems.
    container:
      image: golang:1.27-bookworm
      options: --init --shm-size=2g --privileged
    env:
      KEEP_GOING: "1"
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the compatibility and upgrade tests build earlier releases
          persist-credentials: false
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --system --add safe.directory '*'
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      # For the linters, the brokers, Helm, Kubernetes and the Terraform providers.
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-version: 2.10.0-0
          init-shell: none
      - run: make test-full
