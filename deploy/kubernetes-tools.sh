#!/usr/bin/env bash
# Installs Helm and a Kubernetes control plane into .tools, and prints their directory.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

packages=("kubernetes-helm=${HELM_VERSION:-4.2.0}" kubernetes-server=1.34.3 etcd=3.4.16)
prefix=$PWD/.tools/kubernetes

# The Helm and Terraform checks can run side by side.
mkdir -p .tools
exec 9>"$prefix.lock"
if command -v flock >/dev/null; then flock 9; fi

if [ "$(cat "$prefix/.installed" 2>/dev/null)" != "${packages[*]}" ]; then
  if ! command -v micromamba >/dev/null; then
    echo "missing: micromamba, which installs ${packages[*]} from conda-forge; see https://mamba.readthedocs.io" >&2
    exit 1
  fi
  echo "installing ${packages[*]} from conda-forge" >&2
  rm -rf "$prefix"
  micromamba create --quiet --yes --no-deps --override-channels --channel conda-forge --prefix "$prefix" "${packages[@]}" >&2
  echo "${packages[*]}" >"$prefix/.installed"
fi
echo "$prefix/bin"
