#!/usr/bin/env bash
# Tags HEAD with the version in the file VERSION, and prints the tags. It pushes nothing.
#
# Go finds a nested module's version by a tag that starts with its directory, so each module for users gets one.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
if [ -n "$(git status --porcelain)" ]; then
  echo "commit your changes before you tag a release" >&2
  exit 1
fi

version=v$(<VERSION)
tags=("$version")
for module in api/go.mod sdk/go/go.mod sdk/go/*/go.mod sdk/go/*/*/go.mod; do
  [[ $module == */conformance/go.mod ]] || tags+=("${module%go.mod}$version")
done
# One transaction, which fails as a whole if a tag exists.
printf 'create refs/tags/%s HEAD\n' "${tags[@]}" | git update-ref --stdin
printf '%s\n' "${tags[@]}"
