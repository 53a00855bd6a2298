#!/usr/bin/env bash
# Tests the modules and examples with the real Terraform, providers and Kubernetes control plane.
#
#   deploy/terraform/check.sh [FLAG...]  run the tests; flags go to `go test`
#   deploy/terraform/check.sh docs       regenerate the READMEs' tables and server_embedded.tf
#
# Providers go into .tools once: from conda-forge with micromamba, or else from source. Where
# there is no Terraform (1.9 or newer), OpenTofu is built in its place.
set -euo pipefail
cd "$(dirname "$0")/../.."
tools=$PWD/.tools
go=${GO:-go}

# Commits of the main branches, since the tags of providers are not versions of modules:
# their own version files say 3.2.1 and 4.3.0.
kubernetes=v1.13.4-0.20260821094251-3a33fb6cc605
tls=v1.2.1-0.20260819085117-d044ca7c6f52
opentofu=v1.12.6
# The newest builds on conda-forge.
conda_kubernetes=3.1.0
conda_tls=4.3.0

# build FOLDER MODULE@VERSION…: into a folder that is whole or not there.
build() {
  local into=$1 module
  shift
  if [ -d "$into" ]; then return; fi
  rm -rf "$into.part"
  for module in "$@"; do
    echo "== building $module, once"
    GOBIN="$into.part" GOFLAGS='' CGO_ENABLED=0 "$go" install -ldflags='-s -w' "$module"
  done
  mv "$into.part" "$into"
}

# download_providers DIRECTORY: saves many minutes of compiling.
download_providers() {
  if [ -d "$1" ]; then return; fi
  command -v micromamba >/dev/null || return 1
  rm -rf "$1.env" "$1.part"
  micromamba create --quiet --yes --no-deps --override-channels --channel conda-forge --prefix "$1.env" \
    "terraform-provider-kubernetes=$conda_kubernetes" "terraform-provider-tls=$conda_tls" &&
    mkdir "$1.part" &&
    mv "$1".env/plugins/*/hashicorp/*/*/*/terraform-provider-* "$1.part" &&
    rm -rf "$1.env" &&
    mv "$1.part" "$1"
}

# OpenTofu's module replaces one of another path, which `go install` refuses: its source
# is taken from the proxy and built as a module of its own.
build_opentofu() {
  local into=$1 source
  if [ -d "$into" ]; then return; fi
  echo "== building OpenTofu $opentofu, once"
  source=$(mktemp -d)
  (cd "$source" && "$go" mod init source && "$go" mod download "github.com/opentofu/opentofu@$opentofu") >"$source/log" 2>&1 || { cat "$source/log" >&2; return 1; }
  cp -r "$("$go" env GOMODCACHE)/github.com/opentofu/opentofu@$opentofu" "$source/opentofu"
  chmod -R u+w "$source/opentofu"
  rm -rf "$into.part"
  (cd "$source/opentofu" && GOFLAGS='' CGO_ENABLED=0 "$go" build -buildvcs=false -ldflags='-s -w' -o "$into.part/tofu" ./cmd/tofu)
  rm -rf "$source"
  mv "$into.part" "$into"
}

# new_enough PROGRAM: whether it is Terraform or OpenTofu, 1.9 or newer.
new_enough() {
  local said
  said=$("$1" version 2>/dev/null) || return 1
  [[ "$said" =~ (Terraform|OpenTofu)\ v1\.([0-9]+) ]] && [ "${BASH_REMATCH[2]}" -ge 9 ]
}

if [ "${1:-}" = docs ]; then
  cd deploy/terraform/check
  exec "$go" run .
fi

providers=$tools/terraform-providers-kubernetes-$conda_kubernetes-tls-$conda_tls
if ! download_providers "$providers"; then
  providers=$tools/terraform-providers-kubernetes-$kubernetes-tls-$tls
  build "$providers" "github.com/hashicorp/terraform-provider-kubernetes@$kubernetes" "github.com/hashicorp/terraform-provider-tls@$tls"
fi

terraform=${WARIFU_TERRAFORM:-$(command -v terraform || command -v tofu || true)}
if [ -z "$terraform" ] || ! new_enough "$terraform"; then
  build_opentofu "$tools/opentofu-$opentofu"
  terraform=$tools/opentofu-$opentofu/tofu
fi
echo "== $("$terraform" version | head -n 1)"

kubernetes_bin=$(deploy/kubernetes-tools.sh)
cd deploy/terraform/check
"$go" vet .
# -count=1: Go's test cache does not see the files that Terraform reads.
WARIFU_TERRAFORM=$terraform WARIFU_TERRAFORM_PROVIDERS=$providers WARIFU_KUBERNETES_BIN=$kubernetes_bin \
  "$go" test -vet=off -count=1 -parallel 6 -timeout 20m . "$@"
