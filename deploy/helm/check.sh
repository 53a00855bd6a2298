#!/usr/bin/env bash
# Tests the chart on a real control plane. Arguments go to `go test`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

WARIFU_KUBERNETES_BIN=$(deploy/kubernetes-tools.sh)
export WARIFU_KUBERNETES_BIN
# -count=1: Go's test cache does not see the files that Helm reads.
"${GO:-go}" test -vet=off -count=1 -parallel 4 -timeout 20m ./deploy/helm/check "$@"
