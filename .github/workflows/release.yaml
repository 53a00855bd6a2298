name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+", "v[0-9]+.[0-9]+.[0-9]+-*"]

permissions:
  contents: read

env:
  RELEASE_TAG: ${{ github.ref_name }}

jobs:
  # Fails before the long jobs if the tag differs from the file VERSION.
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: deploy/release/version.sh

  full:
    needs: version
    uses: ./.github/workflows/full.yaml
  cockroach:
    needs: version
    uses: ./.github/workflows/cockroach.yaml

  draft:
    needs: [full, cockroach]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # goreleaser looks for the previous tag
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache: false # a release reuses nothing that other runs built
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: make release
        env:
          GITHUB_TOKEN: ${{ github.token }}

  # Last, because a registry has no drafts.
  image:
    needs: draft
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - run: .ci/install buildah
      - name: Sign in to the registry
        run: sudo buildah --storage-driver vfs login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - name: Push the image for amd64 and arm64
        run: deploy/container/publish.sh "docker://ghcr.io/${GITHUB_REPOSITORY,,}:${RELEASE_TAG#v}"
        env:
          BUILDAH: sudo buildah
