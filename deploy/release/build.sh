#!/usr/bin/env bash
# Builds the files of a release into bin/release. It needs goreleaser and cyclonedx-gomod in PATH,
# python3 with pip, and a built TypeScript SDK.
#
#   deploy/release/build.sh              for this machine's platform; publishes nothing
#   deploy/release/build.sh --publish    for all platforms; uploads HEAD's tag as a draft release
#
# PLATFORMS selects other platforms, such as "linux_amd64 linux_arm64".
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
fail() {
  echo "$1" >&2
  exit 1
}
supported="linux_amd64 linux_arm64 darwin_amd64 darwin_arm64"
flags=(--clean)

case "$*" in
  "")
    PLATFORMS=${PLATFORMS:-$(go env GOHOSTOS)_$(go env GOHOSTARCH)}
    flags+=(--snapshot)
    ;;
  --publish)
    PLATFORMS=${PLATFORMS:-$supported}
    RELEASE_TAG=${RELEASE_TAG:-$(git describe --tags --exact-match --match 'v*' 2>/dev/null)} ||
      fail "HEAD has no version tag: run deploy/release/tag.sh"
    export RELEASE_TAG GORELEASER_CURRENT_TAG=$RELEASE_TAG
    ;;
  *) fail "usage: build.sh [--publish]" ;;
esac
for platform in $PLATFORMS; do
  [[ " $supported " == *" $platform "* ]] || fail "$platform is not supported: set PLATFORMS to any of $supported"
done

python3 -m pip --version >/dev/null || fail "the Python SDK's wheel needs python3 with pip: install python3-pip"

[[ $PLATFORMS == *linux* ]] || flags+=(--skip=nfpm) # it fails without a Linux binary

BINARY_VERSION=$(deploy/release/version.sh)
PACKAGE_VERSION=$(<VERSION)
export PLATFORMS BINARY_VERSION PACKAGE_VERSION
goreleaser release "${flags[@]}"
# goreleaser needs an empty directory at its start, so the npm tarball and the wheel wait in another one.
mv bin/sdks/* bin/release/
rmdir bin/sdks
