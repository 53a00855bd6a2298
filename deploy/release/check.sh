#!/usr/bin/env bash
# Builds an unpublished release for linux/amd64, and checks its archive, packages, checksums and
# SBOM. With WARIFU_SOAK it also builds darwin/arm64, which compiles every package again.
#
#   deploy/release/check.sh          goreleaser and cyclonedx-gomod are in PATH
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
out=bin/release
# Also where the checkout belongs to somebody else.
export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=safe.directory GIT_CONFIG_VALUE_0='*'
export WARIFU_RELEASE_CHECK=quick
platforms=(linux_amd64)
if [ -n "${WARIFU_SOAK:-}" ]; then
  WARIFU_RELEASE_CHECK=soak
  platforms+=(darwin_arm64)
  unset WARIFU_SOAK # the program rejects unknown variables
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
fail() {
  echo "release: $1" >&2
  exit 1
}
one() { # the only file of a pattern
  local found=("$out"/$1)
  [ ${#found[@]} -eq 1 ] && [ -s "${found[0]}" ] || fail "there is not one $1: ${found[*]}"
  echo "${found[0]}"
}

goreleaser check --quiet || fail "its configuration is not valid"
goreleaser release --snapshot --clean --skip=publish,sign,docker >"$work/log" 2>&1 || { tail -n 30 "$work/log" >&2; fail "goreleaser failed"; }
version=$(sed -n 's/.*"version":"\([^"]*\)".*/\1/p' "$out/metadata.json")
[ -n "$version" ] || fail "it has no version"

# Checksums are those of all that would be published.
(cd "$out" && sha256sum --check --strict --quiet ./*_SHA256SUMS) || fail "checksums do not fit"
find "$out" -maxdepth 1 -name 'warifu_*' ! -name '*_SHA256SUMS' -printf '%f\n' | sort >"$work/files"
awk '{print $2}' "$out"/*_SHA256SUMS | sort | diff - "$work/files" >&2 || fail "checksums are not those of the files"
[ "$(wc -l <"$work/files")" -eq $((2 + 2 * ${#platforms[@]})) ] || fail "want two packages, and an archive and an SBOM for each platform: $(tr '\n' ' ' <"$work/files")"

# What an archive or a package has beside the program.
commands=$(find bin/manual/man -name '*.1' | wc -l)
[ "$commands" -ge 50 ] || fail "there are $commands manual pages"
whole() { # folder, then files that it must have, with something in them
  local folder=$1 file
  shift
  for file in "$@"; do [ -s "$folder/$file" ] || fail "$folder has no $file"; done
}
for platform in "${platforms[@]}"; do
  tar -xzf "$(one "warifu_*_$platform.tar.gz")" -C "$work"
  folder=$work/warifu_${version}_$platform
  whole "$folder" warifu README.md LICENSE CHANGELOG.md SECURITY.md man/warifu.1 man/warifu-serve.1 \
    completions/warifu.bash completions/warifu.zsh completions/warifu.fish completions/warifu.ps1
  [ "$(find "$folder/man" -name '*.1' -size +0 | wc -l)" -eq "$commands" ] || fail "$platform: manual pages are missing"
  # What it was linked of: the program, and the libraries that keep what it keeps.
  node -e '
    const bom = JSON.parse(require("fs").readFileSync(process.argv[1]));
    const main = bom.metadata.component;
    if (bom.bomFormat !== "CycloneDX" || main.name !== "github.com/warifu/warifu" || main.version !== "v" + process.argv[2]) throw new Error("it is about " + main.name + " " + main.version);
    for (const name of ["std", "github.com/cockroachdb/pebble/v2", "github.com/jackc/pgx/v5", "connectrpc.com/connect/v2", "google.golang.org/protobuf"]) {
      if (!bom.components.some((c) => c.name === name && c.version)) throw new Error(name + " is missing");
    }
  ' "$(one "warifu_*_$platform.cdx.json")" "$version" || fail "$platform: the list of components"
done

# The program starts, is what it says, and is what anybody builds of this commit.
linux=$work/warifu_${version}_linux_amd64/warifu
if [ "$(uname -sm)" = "Linux x86_64" ]; then
  "$linux" version >"$work/said"
  grep -qE "^warifu +v$version\$" "$work/said" || fail "it calls itself $(head -n 1 "$work/said")"
fi
mkdir "$work/tree" # as from another folder
git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -x -C "$work/tree"
CGO_ENABLED=0 GOOS=linux GOARCH=amd64 go build -C "$work/tree" -trimpath -buildvcs=false -tags timetzdata -ldflags "-s -w -X main.buildVersion=v$version" -o "$work/again" ./cmd/warifu
cmp "$work/again" "$linux" || fail "built again, the program is another"

# Packages.
deb=$(one 'warifu_*_amd64.deb')
dpkg-deb -x "$deb" "$work/deb" && dpkg-deb -e "$deb" "$work/control"
whole "$work/deb" usr/bin/warifu usr/lib/systemd/system/warifu.service usr/lib/sysusers.d/warifu.conf etc/warifu/warifu.yaml \
  usr/share/man/man1/warifu-serve.1 usr/share/bash-completion/completions/warifu usr/share/zsh/vendor-completions/_warifu \
  usr/share/fish/vendor_completions.d/warifu.fish usr/share/doc/warifu/copyright usr/share/doc/warifu/README.md
cmp "$work/deb/usr/bin/warifu" "$linux" || fail "the package has another program than the archive"
grep -qx /etc/warifu/warifu.yaml "$work/control/conffiles" || fail "an upgrade would overwrite the configuration"
sh -n "$work/control/postinst" || fail "the script after installation"
[ -z "$(find "$work/deb" ! -user 0 -print -quit)" ] || [ "$(id -u)" -ne 0 ] || fail "files do not belong to root"
[ "$(od -An -tx1 -N4 "$(one 'warifu_*_amd64.rpm')" | tr -d ' ')" = edabeedb ] || fail "the rpm is none"
echo "ok	in $SECONDS s, version $version: $(tr '\n' ' ' <"$work/files")"
rm -rf "$out"
