# A release: `make release` at a tag, after CONTRIBUTING.md; what comes out is
# checked without one by `make release-check`, which builds only the first platform.
# Not for Windows: the embedded store's locks, signals and disks are not tested there,
# and the program does not build for it. The clients do.
version: 2
project_name: warifu
dist: bin/release

before:
  hooks:
    - rm -rf bin/manual
    - go run -buildvcs=false -ldflags "-X main.buildVersion=v{{ .Version }}" ./cmd/warifu manual bin/manual --date {{ slice .CommitDate 0 10 }}

builds:
  - &build
    id: checked
    main: ./cmd/warifu
    binary: warifu
    targets: [linux_amd64]
    env: [CGO_ENABLED=0]
    # As the image is built: time zones are in the binary. The same commit and the same
    # Go make the same bytes.
    flags: [-trimpath, -buildvcs=false]
    tags: [timetzdata]
    ldflags: ["-s -w -X main.buildVersion=v{{ .Version }}"]
    mod_timestamp: "{{ .CommitTimestamp }}"
  - <<: *build
    id: checked-in-soak
    targets: [darwin_arm64]
    skip: '{{ eq (envOrDefault "WARIFU_RELEASE_CHECK" "") "quick" }}'
  - <<: *build
    id: others
    targets: [linux_arm64, darwin_amd64]
    skip: '{{ isEnvSet "WARIFU_RELEASE_CHECK" }}'

archives:
  - formats: [tar.gz]
    name_template: "warifu_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
    wrap_in_directory: true
    builds_info: &executable { owner: root, group: root, mode: 0755, mtime: "{{ .CommitDate }}" }
    files:
      - &file
        src: README.md
        info: &plain { owner: root, group: root, mode: 0644, mtime: "{{ .CommitDate }}" }
      - { <<: *file, src: LICENSE }
      - { <<: *file, src: CHANGELOG.md }
      - { <<: *file, src: SECURITY.md }
      - { <<: *file, src: bin/manual/man/*, dst: man, strip_parent: true }
      - { <<: *file, src: bin/manual/completions/*, dst: completions, strip_parent: true }

checksum:
  name_template: "warifu_{{ .Version }}_SHA256SUMS"
  algorithm: sha256

# What each binary was linked of, as Go wrote it into the binary.
sboms:
  - artifacts: binary
    cmd: cyclonedx-gomod
    documents: ["warifu_{{ .Version }}_{{ .Os }}_{{ .Arch }}.cdx.json"]
    args: [bin, -json, -std, -noserial, -notimestamp, -version, "v{{ .Version }}", -output, "$document", "$artifact"]

nfpms:
  - package_name: warifu
    formats: [deb, rpm]
    file_name_template: "warifu_{{ .Version }}_{{ .Arch }}"
    vendor: Warifu
    homepage: https://github.com/warifu/warifu
    maintainer: The authors of Warifu <https://github.com/warifu/warifu>
    license: Apache-2.0
    description: |-
      Event deduplication and idempotency-key service
      Warifu decides which delivery of an event a consumer may process, and replays
      the stored result to duplicates. It uses an embedded store, PostgreSQL or CockroachDB.
    section: net
    bindir: /usr/bin
    mtime: "{{ .CommitDate }}"
    contents:
      - { src: deploy/release/linux/warifu.service, dst: /usr/lib/systemd/system/warifu.service, file_info: &packed { mode: 0644, mtime: "{{ .CommitDate }}" } }
      - { src: deploy/release/linux/sysusers.conf, dst: /usr/lib/sysusers.d/warifu.conf, file_info: *packed }
      - { src: deploy/release/linux/warifu.yaml, dst: /etc/warifu/warifu.yaml, type: config|noreplace, file_info: *packed }
      - { src: bin/manual/man/*, dst: /usr/share/man/man1/, file_info: *packed }
      - { src: bin/manual/completions/warifu.bash, dst: /usr/share/bash-completion/completions/warifu, file_info: *packed }
      - { src: bin/manual/completions/warifu.fish, dst: /usr/share/fish/vendor_completions.d/warifu.fish, file_info: *packed }
      - { src: bin/manual/completions/warifu.zsh, dst: /usr/share/zsh/vendor-completions/_warifu, packager: deb, file_info: *packed }
      - { src: bin/manual/completions/warifu.zsh, dst: /usr/share/zsh/site-functions/_warifu, packager: rpm, file_info: *packed }
      - { src: README.md, dst: /usr/share/doc/warifu/README.md, file_info: *packed }
      - { src: CHANGELOG.md, dst: /usr/share/doc/warifu/CHANGELOG.md, file_info: *packed }
      - { src: LICENSE, dst: /usr/share/doc/warifu/copyright, file_info: *packed }
    scripts:
      postinstall: deploy/release/linux/postinstall.sh

# CHANGELOG.md is written by hand, and is the release's text.
changelog:
  disable: true

snapshot:
  version_template: "{{ incpatch .Version }}-snapshot.{{ .ShortCommit }}"

release:
  draft: true # somebody looks at it before others do
  github: { owner: warifu, name: warifu }
