#!/usr/bin/env bash
# Commits and tags a temporary copy of the working tree, and builds its release for linux/amd64.
# It checks the files, and then runs the tests in deploy/release/check, which install them.
# Arguments go to `go test`. It needs the same tools as build.sh.
#
# With WARIFU_SOAK it only checks the files, but also builds darwin/arm64.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
fail() {
  echo "release: $1" >&2
  exit 1
}
soak=${WARIFU_SOAK:-}
unset WARIFU_SOAK # the program rejects unknown variables
unset RELEASE_TAG # the copy has its own tag
platforms=(linux_amd64 ${soak:+darwin_arm64})
[ -n "$soak" ] || [ "$(id -u)" -eq 0 ] || fail "installing the deb in a chroot needs root: sudo make release-check"
version=$(<VERSION)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
clone=$work/clone
out=$clone/bin/release

# The checkout may belong to another user, and the user's settings may sign commits or run hooks.
export GIT_CONFIG_GLOBAL=$work/gitconfig GIT_CONFIG_NOSYSTEM=1
git config --global safe.directory '*'
git config --global user.name test
git config --global user.email test@example.com
git init --quiet --initial-branch main "$clone"
{ git ls-files -z --cached --others --exclude-standard && printf 'sdk/typescript/dist\0'; } |
  tar -c --null --ignore-failed-read -T - | tar -x --no-same-owner -C "$clone"
git -C "$clone" remote add origin https://github.com/warifu/warifu # goreleaser reads the URL
git -C "$clone" add --all
git -C "$clone" commit --quiet --message "working tree"
"$clone/deploy/release/tag.sh" >/dev/null

goreleaser check --quiet || fail "the goreleaser configuration is invalid"
PLATFORMS=${platforms[*]} "$clone/deploy/release/build.sh" >"$work/log" 2>&1 || { tail -n 30 "$work/log" >&2; fail "the build failed"; }

wheel=warifu-${version/-rc./rc}-py3-none-any.whl # Python writes 1.2.3-rc.1 as 1.2.3rc1
files=("warifu_${version}_amd64".{deb,rpm} "warifu-$version.tgz" "warifu-client-$version.tgz" "$wheel")
for platform in "${platforms[@]}"; do
  files+=("warifu_${version}_$platform.tar.gz" {warifu,warifu-relay}"_${version}_$platform.cdx.json")
done
sums=warifu_${version}_SHA256SUMS
(cd "$out" && sha256sum --check --strict --quiet "$sums") || fail "a checksum is wrong"
diff <(printf '%s\n' "${files[@]}" | sort) <(awk '{print $2}' "$out/$sums" | sort) >&2 || fail "$sums lists other files"

must_have() { # directory, files
  local file
  for file in "${@:2}"; do [ -s "$1/$file" ] || fail "$1 has no $file"; done
}
check_sbom() { # file, main module, dependencies
  node -e '
    const [file, version, module, ...dependencies] = process.argv.slice(1);
    const bom = JSON.parse(require("fs").readFileSync(file));
    const main = bom.metadata.component;
    if (bom.bomFormat !== "CycloneDX" || main.name !== module || main.version !== version) throw new Error(`it describes ${main.name} ${main.version}`);
    for (const name of dependencies) {
      if (!bom.components.some((c) => c.name === name && c.version)) throw new Error(name + " is missing");
    }
  ' "$out/$1" "v$version" "${@:2}" || fail "$1 is wrong"
}
commands=$(find "$clone/bin/manual/man" -name '*.1' | wc -l)
[ "$commands" -ge 50 ] || fail "there are only $commands manual pages"
for platform in "${platforms[@]}"; do
  name=${version}_$platform
  tar -xzf "$out/warifu_$name.tar.gz" -C "$work"
  must_have "$work/warifu_$name" warifu warifu-relay README.md LICENSE CHANGELOG.md SECURITY.md warifu.rules.yaml man/warifu.1 man/warifu-serve.1 \
    completions/warifu.{bash,zsh,fish,ps1}
  [ "$(find "$work/warifu_$name/man" -name '*.1' -size +0 | wc -l)" -eq "$commands" ] || fail "$platform: manual pages are missing"
  check_sbom "warifu_$name.cdx.json" github.com/warifu/warifu \
    std github.com/warifu/warifu/sdk/go github.com/cockroachdb/pebble/v2 github.com/jackc/pgx/v5 connectrpc.com/connect/v2 google.golang.org/protobuf
  check_sbom "warifu-relay_$name.cdx.json" github.com/warifu/warifu/cmd/warifu-relay \
    std github.com/warifu/warifu github.com/warifu/warifu/sdk/go/brokers/kafka github.com/jackc/pgx/v5
done

python3 -m zipfile --extract "$out/$wheel" "$work/wheel"
diff -r --exclude __pycache__ "$clone/sdk/python/src/warifu" "$work/wheel/warifu" >&2 || fail "the wheel differs from the Python SDK's source"

deb=$out/warifu_${version}_amd64.deb
dpkg-deb -x "$deb" "$work/deb" && dpkg-deb -e "$deb" "$work/control"
must_have "$work/deb" usr/lib/systemd/system/{warifu,warifu-relay}.service usr/share/man/man1/warifu-serve.1 \
  usr/share/bash-completion/completions/warifu usr/share/zsh/vendor-completions/_warifu \
  usr/share/fish/vendor_completions.d/warifu.fish usr/share/doc/warifu/{copyright,README.md} usr/share/warifu/warifu.rules.yaml
for file in /etc/warifu/warifu.yaml /etc/default/warifu-relay; do
  grep -qx "$file" "$work/control/conffiles" || fail "an upgrade would overwrite $file"
done
[ "$(stat -c %a "$work/deb/etc/default/warifu-relay")" = 600 ] || fail "other users can read the relay's passwords"
[ -z "$(find "$work/deb" ! -user "$(id -u)" -print -quit)" ] || fail "files do not belong to root"
[ "$(od -An -tx1 -N4 "$out/warifu_${version}_amd64.rpm" | tr -d ' ')" = edabeedb ] || fail "the rpm is invalid"

for program in warifu warifu-relay; do
  released=$work/warifu_${version}_linux_amd64/$program
  cmp "$work/deb/usr/bin/$program" "$released" || fail "the deb and the archive have a different $program"
  CGO_ENABLED=0 GOOS=linux GOARCH=amd64 go build -C "cmd/$program" -trimpath -buildvcs=false -tags timetzdata \
    -ldflags "-s -w -X main.buildVersion=v$version" -o "$work/again"
  cmp "$work/again" "$released" || fail "a build in another directory gives a different $program"
done
echo "ok	in $SECONDS s: ${files[*]}"

if [ -z "$soak" ]; then
  WARIFU_KUBERNETES_BIN=$(deploy/kubernetes-tools.sh)
  export WARIFU_KUBERNETES_BIN
  WARIFU_RELEASE_CLONE=$clone go test -vet=off -count=1 -timeout 30m ./deploy/release/check "$@"
fi
