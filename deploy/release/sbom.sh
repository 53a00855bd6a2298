#!/usr/bin/env bash
# Writes the CycloneDX SBOM of a binary, from the modules that Go recorded in it.
#
#   deploy/release/sbom.sh BINARY VERSION OUTPUT
set -euo pipefail
# Go records each module of this repository by its path from the program's module, without a version.
cyclonedx-gomod bin -json -std -noserial -notimestamp -version "$2" "$1" |
  sed -e 's|\.\./\.\.|github.com/warifu/warifu|g' -e 's|\(["/]\)\./|\1github.com/warifu/warifu/|g' -e "s|(devel)|$2|g" >"$3"
