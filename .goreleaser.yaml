# The files of a release. deploy/release/build.sh runs goreleaser and sets the variables used here.
# There is no Windows build: the server does not compile for it. The SDKs do.
version: 2
project_name: warifu
dist: bin/release

before:
  hooks:
    - rm -rf bin/manual bin/sdks
    - go run -buildvcs=false -ldflags "-s -w -X main.buildVersion={{ .Env.BINARY_VERSION }}" ./cmd/warifu manual bin/manual --date {{ slice .CommitDate 0 10 }}
    - mkdir bin/sdks
    - npm pack ./sdk/typescript --ignore-scripts --pack-destination bin/sdks --loglevel error
    # The wheel is pure Python, so an older interpreter can build it.
    - python3 -m pip wheel ./sdk/python --no-deps --ignore-requires-python --wheel-dir bin/sdks --quiet

# Each platform has its own builds, so that PLATFORMS can select them.
builds:
  - &server
    id: warifu-linux-amd64
    main: ./cmd/warifu
    binary: warifu
    targets: [linux_amd64]
    skip: '{{ not (contains .Env.PLATFORMS "linux_amd64") }}'
    env: [CGO_ENABLED=0]
    # The same flags as in the image. The same commit and Go version give the same bytes.
    flags: [-trimpath, -buildvcs=false]
    tags: [timetzdata]
    ldflags: ["-s -w -X main.buildVersion={{ .Env.BINARY_VERSION }}"]
    mod_timestamp: "{{ .CommitTimestamp }}"
  - &relay { <<: *server, id: relay-linux-amd64, dir: cmd/warifu-relay, main: ., binary: warifu-relay }
  - { <<: *server, id: warifu-linux-arm64, targets: [linux_arm64], skip: '{{ not (contains .Env.PLATFORMS "linux_arm64") }}' }
  - { <<: *relay, id: relay-linux-arm64, targets: [linux_arm64], skip: '{{ not (contains .Env.PLATFORMS "linux_arm64") }}' }
  - { <<: *server, id: warifu-darwin-amd64, targets: [darwin_amd64], skip: '{{ not (contains .Env.PLATFORMS "darwin_amd64") }}' }
  - { <<: *relay, id: relay-darwin-amd64, targets: [darwin_amd64], skip: '{{ not (contains .Env.PLATFORMS "darwin_amd64") }}' }
  - { <<: *server, id: warifu-darwin-arm64, targets: [darwin_arm64], skip: '{{ not (contains .Env.PLATFORMS "darwin_arm64") }}' }
  - { <<: *relay, id: relay-darwin-arm64, targets: [darwin_arm64], skip: '{{ not (contains .Env.PLATFORMS "darwin_arm64") }}' }

archives:
  - id: binaries
    formats: [tar.gz]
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
      - { <<: *file, src: deploy/observability/prometheus/warifu.rules.yaml, dst: warifu.rules.yaml }
      - { <<: *file, src: bin/manual/man/*, dst: man, strip_parent: true }
      - { <<: *file, src: bin/manual/completions/*, dst: completions, strip_parent: true }
  # A Helm chart package is an archive of the chart's directory, so a release needs no Helm.
  - id: chart
    meta: true
    formats: [tgz]
    name_template: "warifu-{{ .Version }}"
    wrap_in_directory: warifu
    files:
      - { <<: *file, src: deploy/helm/warifu, dst: . }

checksum:
  name_template: "warifu_{{ .Version }}_SHA256SUMS"
  algorithm: sha256
  extra_files: &sdks [{ glob: bin/sdks/* }]

sboms:
  - artifacts: binary
    cmd: ../../deploy/release/sbom.sh # runs in bin/release
    documents: ["{{ .Binary }}_{{ .Version }}_{{ .Os }}_{{ .Arch }}.cdx.json"]
    args: ["$artifact", "{{ .Env.BINARY_VERSION }}", "$document"]

# nfpm writes the version 1.2.3-rc.1 as 1.2.3~rc.1, which deb and rpm sort before 1.2.3.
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
      The package includes warifu-relay, which publishes a PostgreSQL outbox to a broker.
    section: net
    bindir: /usr/bin
    mtime: "{{ .CommitDate }}"
    contents:
      - { src: deploy/release/linux/warifu.service, dst: /usr/lib/systemd/system/warifu.service, file_info: &packed { mode: 0644, mtime: "{{ .CommitDate }}" } }
      - { src: deploy/release/linux/sysusers.conf, dst: /usr/lib/sysusers.d/warifu.conf, file_info: *packed }
      - { src: deploy/release/linux/warifu.yaml, dst: /etc/warifu/warifu.yaml, type: config|noreplace, file_info: *packed }
      - { src: deploy/release/linux/warifu-relay.service, dst: /usr/lib/systemd/system/warifu-relay.service, file_info: *packed }
      # The URLs in this file have passwords. systemd reads it as root.
      - { src: deploy/release/linux/warifu-relay.env, dst: /etc/default/warifu-relay, type: config|noreplace, file_info: { <<: *packed, mode: 0600 } }
      - { src: bin/manual/man/*, dst: /usr/share/man/man1/, file_info: *packed }
      - { src: bin/manual/completions/warifu.bash, dst: /usr/share/bash-completion/completions/warifu, file_info: *packed }
      - { src: bin/manual/completions/warifu.fish, dst: /usr/share/fish/vendor_completions.d/warifu.fish, file_info: *packed }
      - { src: bin/manual/completions/warifu.zsh, dst: /usr/share/zsh/vendor-completions/_warifu, packager: deb, file_info: *packed }
      - { src: bin/manual/completions/warifu.zsh, dst: /usr/share/zsh/site-functions/_warifu, packager: rpm, file_info: *packed }
      - { src: deploy/observability/prometheus/warifu.rules.yaml, dst: /usr/share/warifu/warifu.rules.yaml, file_info: *packed }
      - { src: README.md, dst: /usr/share/doc/warifu/README.md, file_info: *packed }
      - { src: CHANGELOG.md, dst: /usr/share/doc/warifu/CHANGELOG.md, file_info: *packed }
      - { src: LICENSE, dst: /usr/share/doc/warifu/copyright, file_info: *packed }
    scripts:
      postinstall: deploy/release/linux/postinstall.sh

# CHANGELOG.md is written by hand, and is the release's text.
changelog:
  disable: true

snapshot:
  version_template: "{{ .Env.PACKAGE_VERSION }}"

release:
  draft: true # a maintainer reviews and publishes it
  prerelease: auto
  extra_files: *sdks
  github: { owner: warifu, name: warifu }
