#!/usr/bin/env bash
# Extracts a commit into .tools, builds its bin/warifu, and prints the directory.
#
#   deploy/release/checkout.sh [COMMIT]     default: the commit in deploy/release/released
#
# The directory is stable and the build inherits the Go flags, so Go's build cache serves
# later runs and shares dependencies with ordinary builds.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
commit=${1:-$(grep -v '^#' deploy/release/released)}
git=(git -c 'safe.directory=*') # the checkout may belong to another user

if ! hash=$("${git[@]}" rev-parse --quiet --verify "$commit^{commit}"); then
  echo "missing: commit $commit; in a shallow clone, run: git fetch --unshallow" >&2
  exit 1
fi
dir=$PWD/.tools/released-${hash:0:12}
if [ ! -d "$dir" ]; then
  # Rename at the end, so that an interrupted run leaves no partial tree.
  rm -rf "$dir.part"
  mkdir -p "$dir.part"
  "${git[@]}" archive "$hash" | tar -x -C "$dir.part"
  mv "$dir.part" "$dir"
fi
go build -C "$dir" -buildvcs=false -ldflags='-s -w' -o bin/warifu ./cmd/warifu
echo "$dir"
