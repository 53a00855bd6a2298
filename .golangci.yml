# golangci-lint; its version is pinned in the Makefile.
# Every exclusion says why, here or on its line (nolintlint asks for it).
version: "2"

run:
  timeout: 20m

linters:
  default: none
  enable:
    - asasalint
    - bidichk # no invisible characters
    - bodyclose
    - containedctx # contexts are passed, not stored
    - copyloopvar
    - depguard # the import table of ARCHITECTURE.md
    - durationcheck
    - errcheck
    - errchkjson
    - errname
    - errorlint
    - exhaustive # every State, Decision and Outcome is handled by name
    - fatcontext
    - forbidigo # clocks, environment and prints belong to cmd
    - gocheckcompilerdirectives
    - gocritic
    - gosec
    - govet
    - ineffassign
    - intrange
    - loggercheck
    - makezero
    - mirror
    - misspell
    - nakedret
    - nilerr
    - nilnesserr
    - noctx
    - nolintlint
    - nosprintfhostport
    - predeclared
    - reassign
    - revive
    - sloglint
    - staticcheck
    - thelper
    - unconvert
    - unparam
    - unused
    - usestdlibvars
    - usetesting
    - wastedassign

  settings:
    depguard:
      rules:
        claim:
          # The rules are pure: a driver in any language can be held to them.
          files: ["**/storage/claim/*.go", "!$test"]
          list-mode: strict
          allow: [$gostd]
          deny:
            - { pkg: context, desc: "storage/claim is pure" }
            - { pkg: os, desc: "storage/claim is pure" }
            - { pkg: io, desc: "storage/claim is pure" }
            - { pkg: net, desc: "storage/claim is pure" }
        loop:
          # The consumer loop's rules are pure, so that traces and the explorer can drive them.
          files: ["**/sdk/go/internal/delivery/*.go", "**/sdk/go/internal/outage/*.go", "!$test"]
          list-mode: strict
          allow: [fmt, math$, math/bits, net/url, slices, time, github.com/warifu/warifu/sdk/go/shared/backoff]
        storage:
          files: ["**/storage/*.go", "!$test"]
          list-mode: strict
          allow: [$gostd, github.com/warifu/warifu/storage/claim]
        parts:
          # What drivers share knows the rules and nothing else.
          files: ["**/storage/registry/*.go", "**/storage/storetime/*.go", "**/storage/codec/*.go", "!$test"]
          list-mode: strict
          allow: [$gostd, github.com/warifu/warifu/storage/claim]
        drivers:
          # Drivers and decorators know the contract and not each other.
          files: ["**/storage/pebble/*.go", "**/storage/bloom/*.go", "**/storage/observe/*.go", "**/storage/sealed/*.go", "**/storage/sqlstore/*.go", "!$test"]
          list-mode: lax
          allow: [github.com/warifu/warifu/sdk/go/shared]
          deny:
            - { pkg: github.com/warifu/warifu/api, desc: "drivers do not know the wire" }
            - { pkg: github.com/warifu/warifu/server, desc: "drivers do not know the server" }
            - { pkg: github.com/warifu/warifu/retention, desc: "drivers do not know policies" }
            - { pkg: github.com/warifu/warifu/sdk, desc: "drivers do not know clients" }
            - { pkg: github.com/warifu/warifu/storage/pebble, desc: "drivers do not know each other" }
            - { pkg: github.com/warifu/warifu/storage/bloom, desc: "drivers do not know each other" }
            - { pkg: github.com/warifu/warifu/storage/sqlstore, desc: "drivers do not know each other" }
            - { pkg: github.com/warifu/warifu/storage/storagetest, desc: "test code stays out of the product" }
        retention:
          files: ["**/retention/**", "!$test"]
          list-mode: strict
          allow:
            - $gostd
            - github.com/warifu/warifu/retention
            - github.com/warifu/warifu/sdk/go/shared/backoff
            - github.com/warifu/warifu/internal/format
            - github.com/warifu/warifu/storage$
            - github.com/warifu/warifu/storage/claim
            - github.com/warifu/warifu/storage/registry
        leasejob:
          # The runner depends on none of its jobs.
          files: ["**/retention/leasejob/*.go", "!$test"]
          list-mode: strict
          allow: [$gostd, github.com/warifu/warifu/storage$, github.com/warifu/warifu/storage/claim, github.com/warifu/warifu/storage/registry]
        arbiter:
          files: ["**/server/arbiter/*.go", "!$test"]
          list-mode: strict
          allow: [$gostd, github.com/warifu/warifu/internal/lockwait, github.com/warifu/warifu/internal/txgroup, github.com/warifu/warifu/storage$, github.com/warifu/warifu/storage/claim]
        shared:
          # The server and the drivers import these, so they must not pull in the client.
          files: ["**/sdk/go/shared/backoff/*.go", "**/sdk/go/shared/breaker/*.go", "**/sdk/go/shared/deadline/*.go", "**/internal/txgroup/*.go", "!$test"]
          list-mode: strict
          allow: [$gostd]
        journal:
          # Two users of one crash-safe file format; no client code comes with it.
          files: ["**/server/journal/*.go", "!$test"]
          list-mode: strict
          allow: [$gostd, github.com/warifu/warifu/storage/claim, github.com/warifu/warifu/sdk/go/shared/filelog]
        filelog:
          files: ["**/sdk/go/shared/filelog/**", "!$test"]
          list-mode: strict
          allow: [$gostd, github.com/warifu/warifu/sdk/go/shared/filelog]
        server:
          files: ["**/server/**", "!**/server/journal/*.go", "!$test"]
          list-mode: lax
          allow: [github.com/warifu/warifu/sdk/go/shared]
          deny:
            - { pkg: github.com/warifu/warifu/storage/pebble, desc: "cmd picks the driver" }
            - { pkg: github.com/warifu/warifu/storage/sqlstore, desc: "cmd picks the driver" }
            - { pkg: github.com/warifu/warifu/storage/storagetest, desc: "test code stays out of the product" }
            - { pkg: github.com/warifu/warifu/sdk, desc: "the server is not its own client" }
            - { pkg: github.com/warifu/warifu/cmd, desc: "nobody imports cmd" }
        server-loadtest:
          # A separate rule, because it covers tests too.
          files: ["**/server/**"]
          deny:
            - { pkg: github.com/warifu/warifu/loadtest, desc: "the load generator depends on the server, not the reverse" }
        sdk:
          files: ["**/sdk/go/**", "!$test", "!**/sdk/go/warifutest/*.go"]
          deny:
            - { pkg: github.com/warifu/warifu/storage, desc: "a client does not carry a store" }
            - { pkg: github.com/warifu/warifu/server, desc: "a client does not carry a server" }
            - { pkg: github.com/cockroachdb/pebble, desc: "a client does not carry a store" }
            - { pkg: github.com/jackc/pgx, desc: "the inbox takes an interface" }
    exhaustive:
      default-signifies-exhaustive: true
    forbidigo:
      analyze-types: true
      forbid:
        - { pattern: '^time\.(Now|Since|Until)$', msg: "take the clock from your Config; cmd gives it" }
        - { pattern: '^os\.(Getenv|LookupEnv|Environ)$', msg: "only cmd reads the environment" }
        - { pattern: '^os\.Exit$', msg: "only cmd ends the process" }
        - { pattern: '^fmt\.Print(|f|ln)$', msg: "print through the writer you were given" }
    gosec:
      excludes:
        - G104 # errcheck asks the same, and better
        - G404 # math/rand is for jitter; keys and IDs come from crypto/rand
    govet:
      enable-all: true
      disable:
        - fieldalignment # readability of a struct first; hot ones are measured
        - shadow # `err := …` in an inner scope is Go's habit
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - { name: blank-imports }
        - { name: context-as-argument }
        - { name: context-keys-type }
        - { name: dot-imports }
        - { name: empty-lines }
        - { name: error-naming }
        - { name: error-return }
        - { name: error-strings }
        - { name: errorf }
        - { name: exported }
        - { name: increment-decrement }
        - { name: indent-error-flow }
        - { name: package-comments }
        - { name: range }
        - { name: receiver-naming }
        - { name: superfluous-else }
        - { name: unexported-return }
        - { name: unreachable-code }
        - { name: unused-parameter }
        - { name: var-declaration }
    staticcheck:
      checks:
        - all
        - -QF* # ways to write the same; the author chose one
        - -ST1000 # revive's package-comments asks for the same
        - -ST1003 # names are revive's
    thelper:
      # t.Helper() is asked for; what the parameter is called is not.
      test: { first: false, name: false, begin: true }
      benchmark: { first: false, name: false, begin: true }
      tb: { first: false, name: false, begin: true }
      fuzz: { first: false, name: false, begin: true }
    sloglint:
      no-mixed-args: true
      static-msg: true

  exclusions:
    generated: strict
    presets: [common-false-positives] # not std-error-handling: a Close can be a lost write
    paths: [api/gen]
    rules:
      - path: ^cmd/|^loadtest/|^examples/
        linters: [forbidigo] # programs are the one place that has them
      - path: ^cmd/|^loadtest/|^examples/
        linters: [gosec]
        text: G204|G304|G702|G703|G706 # their user names the command to run and the files to read
      - path: _test\.go$|/storagetest/|/testseed/|/warifutest/
        linters: [forbidigo] # tests measure, and re-run themselves with variables
      - path: ^storage/pebble/|^storage/codec/|^storage/sqlstore/[a-z_]+\.go|^server/arbiter/
        linters: [gosec]
        text: G115 # codecs and counters: what is stored was bounded when it came in
      - path: _test\.go$|/storagetest/|/testseed/
        linters: [gosec, noctx, errchkjson, unparam] # a test's paths, secrets and randomness are its own
      - path: ^sdk/go/brokers/conformance/
        linters: [thelper]
        source: 'forEachTarget\(t, ' # these functions are subtests, not helpers
      - path: ^sdk/go/([^s]|s[^h]) # not shared, which the server uses too
        linters: [forbidigo] # a library has no cmd: New reads WARIFU_URL and WARIFU_API_KEY, leases need the monotonic clock
        text: time\.(Now|Since|Until)|os\.Getenv

formatters:
  enable: [gofmt]
  exclusions:
    generated: strict
    paths: [api/gen]

issues:
  max-issues-per-linter: 0 # show all: a capped list hides what the next run finds
  max-same-issues: 0
