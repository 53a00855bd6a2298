# Run `make help` to list the targets.

SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
MAKEFLAGS += --no-builtin-rules --warn-undefined-variables
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:

GO ?= go
NPM ?= npm
NPM_FLAGS := --ignore-scripts --no-audit --no-fund --loglevel error

# Without inlining, a package compiles in two thirds of the time or less. The argument lists patterns.
no_inlining = $(foreach pattern,$(1),'-gcflags=$(pattern)=-l -dwarf=false')

# Builds, tests and checks compile with the same flags and so share one build cache. The tags
# pebblegozstd and nomsgpack leave out a C library and Gin's largest dependency. The tag whitebox
# is for sdk/gotests. The compiler is faster without debug information and with fewer garbage collections.
export CGO_ENABLED := 0
BUILD_FLAGS := -buildvcs=false -trimpath -tags=timetzdata,pebblegozstd,nomsgpack,whitebox -gcflags=all=-dwarf=false \
  '-toolexec=env GOGC=off GOMEMLIMIT=1500MiB'
# The Redis clients are the slowest packages to compile. Only benchmarks and the relay need them fast.
ifeq ($(filter %bench relay,$(MAKECMDGOALS)),)
BUILD_FLAGS += $(call no_inlining,github.com/redis/...)
endif
# A nested make inherits GOFLAGS, and must not add the flags again.
GOFLAGS := $(shell $(GO) env GOFLAGS)
export GOFLAGS += $(if $(findstring -toolexec=env,$(GOFLAGS)),,$(BUILD_FLAGS))
# The race runtime otherwise sleeps for a second whenever a process exits.
export GORACE := atexit_sleep_ms=0

# .ci/tool takes conda-forge's build of a version if there is one. The linter must be built with the project's Go.
GOLANGCI_VERSION := 2.16.0
GORELEASER_VERSION := 2.11.2
CYCLONEDX_VERSION := 1.10.0
ACTIONLINT_VERSION := 1.7.12
ACTIONLINT := .tools/actionlint-$(ACTIONLINT_VERSION)/actionlint
GOLANGCI := .tools/golangci-lint-$(GOLANGCI_VERSION)/golangci-lint
GORELEASER := .tools/goreleaser-$(GORELEASER_VERSION)/goreleaser
CYCLONEDX := .tools/cyclonedx-gomod-$(CYCLONEDX_VERSION)/cyclonedx-gomod
# The linter's shared cache would return findings with another checkout's paths,
# which the exclusions in .golangci.yml do not match.
export GOLANGCI_LINT_CACHE := $(CURDIR)/.tools/lint-cache

# The root module requires these modules, so a go command here builds and tests them too, with one build cache.
CORE_MODULES := api sdk/go sdk/go/warifutest sdk/go/idemhttp/idemconnect sdk/go/idemhttp/idemjwt
# It finds their packages only by import path, so this converts each argument that starts with "./".
by_import_path = $(patsubst ./%,github.com/warifu/warifu/%,$(1))
ALL := $(call by_import_path,./...)

# The server that tests start. internal/testbinary builds to the same path.
TEST_BINARY := $(CURDIR)/.tools/bin/warifu
# Runs a command beside one shared PostgreSQL, or the one in WARIFU_TEST_POSTGRES.
WITH_POSTGRES := $(GO) run ./storage/internal/withpostgres

# promtool and Prometheus test the alert rules.
PROMTOOL := .tools/bin/promtool
PROMETHEUS := .tools/bin/prometheus
PROMETHEUS_VERSION := 2.34.0

# Debian has no Traefik, and an old Caddy. internal/balancerconf looks for them here.
TRAEFIK := .tools/bin/traefik
CADDY := .tools/bin/caddy
traefik_version := 3.7.1
caddy_version := 2.11.2

BUF := tools/node_modules/.bin/buf
BUF_READY := api/tools/node_modules/.package-lock.json

TS := sdk/typescript
TS_CORE := $(TS)/node_modules/.core-ready
TS_READY := $(TS)/node_modules/.tools-ready
TS_BUILT := $(TS)/dist/index.mjs

PY := sdk/python
PY_BIN := $(CURDIR)/.tools/python/bin
PY_READY := .tools/python/.ready

CONSOLE := server/console/app
CONSOLE_READY := $(CONSOLE)/node_modules/.package-lock.json

VERSION = $(shell deploy/release/version.sh)
RELEASE_PATH := PATH="$(CURDIR)/$(dir $(GORELEASER)):$(CURDIR)/$(dir $(CYCLONEDX)):$$PATH"

LISTEN ?= 127.0.0.1:8080
IMAGE ?= localhost/warifu:latest
DATA ?= ./warifu-data
# Arguments for go test: make go-test ARGS='-run TestClaim ./server'
ARGS ?= ./...
# Arguments for vitest: make ts-test TS_ARGS='test/client -t lease'
TS_ARGS ?=
# Arguments for pytest: make python-test PY_ARGS='-k lease'
PY_ARGS ?=
# Flags for the benchmarks: make bench BENCH='-only fleet,bloom-filter'
BENCH ?=
# Flags for the capacity model's check: make proof PROOF='-run Fleet'
PROOF ?=
FUZZTIME ?= 20s
SOAK ?= 30m
# The new version: make set-version TO=0.2.0-rc.1
TO ?=

EVERYDAY_TARGETS := run build test go-test ts-test check test-changed test-full

.PHONY: help
help: ## list the targets
	@describe() { sed -nE "s/^($$1):.*## /\1 /p" $(MAKEFILE_LIST) | while read -r name text; do printf '  make %-20s %s\n' "$$name" "$$text"; done; }; \
	  echo "Everyday targets:"; \
	  for name in $(EVERYDAY_TARGETS); do describe "$$name"; done; \
	  printf '\nOther targets:\n'; \
	  describe '[a-z0-9-]+' | grep -v $(foreach name,$(EVERYDAY_TARGETS),-e '^  make $(name) ') | sort

.PHONY: build
build: ## build bin/warifu
	@mkdir -p bin
	$(GO) build -ldflags "-X main.buildVersion=$(VERSION)" -o bin/warifu ./cmd/warifu

.PHONY: relay
relay: ## build bin/warifu-relay, which publishes an outbox to a broker
	$(GO) -C cmd/warifu-relay build -ldflags "-X main.buildVersion=$(VERSION)" -o $(CURDIR)/bin/warifu-relay

.PHONY: run
run: build ## build and start `warifu dev` (LISTEN=127.0.0.1:8080 DATA=./warifu-data)
	@exec bin/warifu dev --listen $(LISTEN) --data $(DATA)

include .ci/tiers.mk

.PHONY: soak
soak: services balancers $(PROMETHEUS) brokers relay $(CONSOLE_READY) ts-build $(TS_READY) test-binary ## repeat the long versions of the tests with new seeds (SOAK=30m)
	@WARIFU_BINARY=$(TEST_BINARY) $(WITH_POSTGRES) .ci/soak $(SOAK) $(filter-out ./...,$(ARGS))

.PHONY: mutants
mutants: ## apply small bugs, and report which the simulation finds (ARGS='-limit 1m renewal-stops')
	@$(GO) run ./cmd/warifu/simulation/mutants $(filter-out ./...,$(ARGS))

.PHONY: services
services:
	@.ci/install gcc curl redis-server postgres pgbouncer haproxy nginx chromium-headless-shell rsync

.PHONY: balancers
balancers: $(TRAEFIK) $(CADDY)
	@.ci/install haproxy nginx

# go install cannot build Traefik, because its go.mod replaces modules.
$(TRAEFIK) $(CADDY):
	@command -v micromamba >/dev/null || { echo "missing: micromamba; install it, or save $(@F) $($(@F)_version) as $@" >&2; exit 1; }
	@echo "== $(@F) $($(@F)_version), from conda-forge"
	$(call copy_from_conda_forge,$($(@F)_version))

.PHONY: test-binary
test-binary:
	@$(GO) build -o $(TEST_BINARY) ./cmd/warifu

# -vet=off: the linter runs all of vet.
SHORT_TEST := $(GO) test -short -vet=off -timeout 15m

.PHONY: go-test quick
go-test: ## run the Go part of make test, or any package's tests that need no service (ARGS='-run TestClaim ./server')
	@$(SHORT_TEST) $(call by_import_path,$(if $(filter file,$(origin ARGS)),$(core_packages),$(ARGS)))
quick: go-test

.PHONY: readme-test go-extended go-tools simulation
readme-test:
	@$(SHORT_TEST) -run '^TestREADMECommands$$' ./cmd/warifu/e2e

go-extended:
	@$(SHORT_TEST) $(extended_packages)

go-tools:
	@$(SHORT_TEST) $(tool_packages)

simulation: ## run the simulation's fixed seeds
	@$(GO) test -vet=off -timeout 15m ./cmd/warifu/simulation

# These packages are slow under the race detector, and gain little from it: they drive other
# processes, or commands that cmd/warifu/e2e runs with it.
# make go-race ARGS=PACKAGE still runs one with it.
PROCESS_PACKAGES := $(addprefix ./cmd/warifu/internal/,cli storecmd storecopy) ./cmd/warifu/reliability ./cmd/warifu/monitoring \
  ./loadtest/bench ./loadtest/peers ./loadtest/proof ./storage/sqlstore/pgtest
RACE_PACKAGES = $(filter-out $(PROCESS_PACKAGES),$(patsubst github.com/warifu/warifu/%,./%,$(shell $(GO) list -find -tags race $(ALL))))

# These tests of the same packages are deterministic, and go-extended runs them with the same binary.
REPEATED_TESTS := WorkerCrashOutcome|PausedWorker|SDKRetriesLostReplies|ManualResend|CheckerRejectsFalsified|CheckerAcceptsARecord
# The PostgreSQL tests that go-race does not build.
SQL_TESTS_WITHOUT_RACE = $(shell grep -lx '//go:build !race' storage/sqlstore/*_test.go | xargs sed -nE 's/^func (Test[A-Za-z0-9_]+).*/\1/p' | paste -sd'|' -)

.PHONY: go-process
go-process: services balancers ts-build $(PROMETHEUS) ## run the multi-process Go tests that are too slow for the race detector
ifeq ($(ARGS),./...)
	@$(GO) test -vet=off -timeout 30m -skip '^Test($(REPEATED_TESTS))' $(PROCESS_PACKAGES)
	@$(GO) test -vet=off -timeout 30m -parallel 4 -run '^($(SQL_TESTS_WITHOUT_RACE))$$' ./storage/sqlstore
else
	@$(GO) test -vet=off -timeout 30m $(ARGS)
endif

# -exec: programs that the tests build come from the cache without cgo.
# SQLite keeps its data outside the Go heap, where the detector cannot see it, so it is not instrumented.
RACE_FLAGS := -race -exec 'env CGO_ENABLED=0' -gcflags='modernc.org/sqlite/lib=-l -dwarf=false -race=false'
.PHONY: go-race
go-race: services ## run all other Go tests with the race detector (ARGS=./server)
	@CGO_ENABLED=1 $(GO) test $(RACE_FLAGS) -vet=off -timeout 30m $(call by_import_path,$(patsubst ./...,$(RACE_PACKAGES),$(ARGS)))

.PHONY: race-subset
race-subset:
	@.ci/install gcc
	@CGO_ENABLED=1 $(SHORT_TEST) $(RACE_FLAGS) $(call by_import_path,$(CONCURRENT_PACKAGES))

# Debian 12 has PostgreSQL 15. The tests take the newest version that they find, also in PATH.
.PHONY: postgres-latest
postgres-latest: ## test what only PostgreSQL 16 and later have, on conda-forge's build
	@dir=$$(mktemp -d) && trap 'rm -rf "$$dir"' EXIT && chmod 755 "$$dir" && \
	  micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$$dir/env" postgresql=18 && \
	  ln -s "$$dir/env/bin/postgres" "$$dir/postgres" && \
	  PATH="$$dir:$$PATH" WARIFU_TEST_POSTGRES_LATEST=1 $(GO) test -vet=off -timeout 5m -count=1 -run '^TestInspectCountsTheConnections' ./storage/sqlstore

# The store suite, a cluster whose servers and database crash under load, and a migration under load.
.PHONY: postgres-subset
postgres-subset:
	@.ci/install postgres
	@$(GO) test -vet=off -timeout 15m -run '^Test(Conformance|RegistryConformance|ActivityConformance)$$' ./storage/sqlstore
	@$(GO) test -vet=off -timeout 15m -run '^TestReplicasStayLinearizableUnderServerAndDatabaseFaults$$' ./cmd/warifu/reliability
	@WARIFU_UPGRADE=1 $(GO) test -vet=off -timeout 15m -run '^TestUpgradeConvertsAStoreUnderLoad$$' ./cmd/warifu/reliability

# The adapters and their suite are separate modules, so that other users get no broker client.
BROKERS := sdk/go/brokers
BROKER_MODULES := $(patsubst %/go.mod,%,$(wildcard $(BROKERS)/*/go.mod))

# Echo, Gin and grpc-go have separate modules for the same reason.
FRAMEWORK_MODULES := $(filter-out $(CORE_MODULES),$(patsubst %/go.mod,%,$(wildcard sdk/go/idemhttp/*/go.mod)))

MODULES := $(BROKER_MODULES) $(FRAMEWORK_MODULES) sdk/go/sqltx/conformance cmd/warifu-relay loadtest/peers/dbos $(patsubst %/go.mod,%,$(wildcard examples/*/go.mod))

.PHONY: framework-test proxy-bench
framework-test: ## test the HTTP middleware with Echo and Gin, the RPC interceptors, and the inbox with GORM, sqlc and JDBC
	@.ci/install postgres javac
	@.ci/brokers jdbc
	@cd sdk/go/sqltx/conformance && $(GO) test -vet=off -count=1 $(ARGS)
	@cd sdk/go/idemhttp/conformance && $(GO) test -vet=off -parallel 32 $(ARGS)

proxy-bench: ## compare warifu proxy with a plain reverse proxy and measure its memory (needs an idle Linux machine)
	@$(GO) test -vet=off -run '^$$' -bench . -benchtime 1x ./cmd/warifu/internal/proxy

# The tests mostly wait for leases and broker timeouts, so many run at once.
.PHONY: broker-test broker-bench demo-nats brokers
broker-test: brokers relay ts-build ## test every broker adapter against local brokers (ARGS='-run WarifuOutage/go-kafka')
	@cd $(BROKERS)/kafka && $(GO) test -vet=off ./...
	@cd $(BROKERS)/amqp10 && $(GO) test -vet=off ./...
	@cd cmd/warifu-relay && $(GO) test -vet=off ./...
	@cd $(BROKERS)/conformance && $(GO) test -vet=off -count=1 -parallel 16 -timeout 30m $(ARGS)

empty :=
space := $(empty) $(empty)
BROKER_SUBSET_TESTS := DuplicatesRunOnceAndBadMessagesAreDeadLettered KilledWorkersRepeatNoEffectUnderHold \
  KilledWorkersRepeatNoEffectWithAnInbox KilledWorkersRepeatNoEffectWithAnInboxBatch \
  WarifuOutageDoesNotUseUpTheDeliveryLimit JetStreamKeepsTheOrderAcrossADeploy \
  EventsRunOnceWhileWorkersJoinAndLeave MessageThatCrashesAServiceWorkerIsDeadLettered ReplayRunsEachFixedDeadLetterOnce

# NATS JetStream with both SDKs. It is the quickest broker to install and start.
.PHONY: broker-subset
broker-subset: test-binary ts-build
	@.ci/install postgres
	@.ci/brokers nats
	@cd $(BROKERS)/conformance && $(GO) test -vet=off -count=1 -parallel 16 -timeout 15m \
	  -run '^Test($(subst $(space),|,$(BROKER_SUBSET_TESTS)))$$/-jetstream$$' .

broker-bench: brokers ## measure each Go adapter's speed and memory with and without deduplication (needs an idle machine)
	@cd $(BROKERS)/conformance && $(GO) test -vet=off -run '^$$' -bench . -benchtime 1x -timeout 30m $(ARGS)

OLDEST_CLIENTS := $(TS)/test/consumer/clients/oldest/node_modules/.package-lock.json
$(OLDEST_CLIENTS): %/node_modules/.package-lock.json: %/package-lock.json
	@cd $* && $(NPM) ci $(NPM_FLAGS)

brokers: test-binary $(OLDEST_CLIENTS)
	@.ci/install postgres javac
	@.ci/brokers kafka artemis nats rabbitmq moto redis redis8

.PHONY: examples
examples: ts-build $(TS_READY) ## run each example from a copy outside the checkout
	@.ci/install postgres python3-venv
	@cd examples/outbox && $(GO) test -vet=off ./...
	@cd examples/payments && $(GO) test -vet=off ./...
	@.ci/examples

demo-nats:
	@examples/orders/run

# Reinstalls the npm packages only when the manifest or lock file changes.
$(TS_CORE): $(TS)/package.json $(TS)/package-lock.json
	@echo "== npm packages of the TypeScript client"
	@cd $(TS) && $(NPM) ci --workspaces=false $(NPM_FLAGS)
	@touch $@

# The ORMs, runtimes and linters are two thirds of the download, and make test needs none of them.
$(TS_READY): $(TS_CORE)
	@echo "== npm packages of the TypeScript client's other checks"
	@cd $(TS) && $(NPM) install --no-save $(NPM_FLAGS)
	@touch $@

# Some tests import the built package. The directories are prerequisites too, because a deleted
# file changes only its directory.
.PHONY: ts-build
ts-build: $(TS_BUILT)
$(TS_BUILT): $(TS_CORE) $(TS)/tsdown.config.js $(TS)/tsconfig.json $(shell find $(TS)/src)
	@cd $(TS) && $(NPM) run --silent build -- --log-level warn

# Every Node process would parse the extra certificates, and these tests use only loopback.
TS_TEST := cd $(TS) && NODE_EXTRA_CA_CERTS= WARIFU_BINARY=$(TEST_BINARY) $(NPM) run --silent
.PHONY: ts-test ts ts-extended
ts-test: ts-build test-binary ## run the TypeScript part of make test, or any of its tests that need no service (TS_ARGS='test/client')
	@$(TS_TEST) $(if $(TS_ARGS),test -- $(TS_ARGS),test:short)
ts: ts-test

ts-extended: ts-build test-binary
	@$(TS_TEST) test:long

.PHONY: ts-integration
ts-integration: services ts-build $(TS_READY) test-binary ## test the TypeScript SDK with PostgreSQL, browsers and other runtimes
	@cd $(TS) && WARIFU_BINARY=$(TEST_BINARY) $(NPM) run --silent test:integration -- $(TS_ARGS)

.PHONY: ts-release
ts-release: ts-build $(TS_READY) test-binary ## check that the TypeScript SDK installs from a tarball and from git, and keeps its released API
	@.ci/install git
	@cd $(TS) && WARIFU_BINARY=$(TEST_BINARY) $(NPM) run --silent test:release -- $(TS_ARGS)

.PHONY: ts-release-subset
ts-release-subset: ts-build $(TS_READY) test-binary
	@.ci/install git
	@$(TS_TEST) test:release -- test/package/compatibility.test.ts

.PHONY: ts-lint
ts-lint: ts-build $(TS_READY)
	@cd $(TS) && for script in check package resolutions docs; do $(NPM) run --silent $$script || exit; done

$(PY_READY): $(PY)/pyproject.toml $(PY)/requirements-dev.txt
	@echo "== Python packages of the Python SDK's checks"
	@.ci/install python3-venv
	@python3 -m venv --clear $(@D)
	@$(PY_BIN)/pip install --quiet --disable-pip-version-check --requirement $(PY)/requirements-dev.txt --editable $(PY)
	@touch $@

.PHONY: python-lint python-test python-subset python-bench
python-lint: $(PY_READY)
	@$(PY_BIN)/ruff check --no-cache --quiet $(PY) examples $(BROKERS)/conformance/testdata
	@$(PY_BIN)/ruff format --no-cache --quiet --check $(PY) examples/python
	@for project in $(PY) examples/python; do (cd $$project && $(PY_BIN)/mypy --cache-dir $(CURDIR)/.tools/mypy-cache); done

PYTEST := WARIFU_BINARY=$(TEST_BINARY) $(WITH_POSTGRES) $(PY_BIN)/pytest --quiet $(PY)
python-test: $(PY_READY) test-binary ts-build ## test the Python SDK with PostgreSQL, Celery on Redis and SQS, and the other SDKs (PY_ARGS='-k lease')
	@.ci/install postgres redis-server git
	@.ci/brokers moto
	@$(PYTEST) $(PY_ARGS)

python-subset: $(PY_READY) test-binary
	@.ci/install postgres redis-server
	@$(PYTEST) -m 'not slow'

python-bench: $(PY_READY) test-binary ## compare the Python SDK with its last release (needs an idle machine)
	@WARIFU_BINARY=$(TEST_BINARY) $(PY_BIN)/python $(PY)/tests/benchmark.py

$(CONSOLE_READY): $(CONSOLE)/package.json $(CONSOLE)/package-lock.json
	@echo "== npm packages of the console"
	@cd $(CONSOLE) && $(NPM) ci $(NPM_FLAGS)
	@touch $@

.PHONY: console
console: $(CONSOLE_READY) ## build the console into server/console/dist, which the binary embeds
	cd $(CONSOLE) && $(NPM) run --silent build

.PHONY: console-check
console-check: $(CONSOLE_READY) $(TS_CORE) ## run the console's tests, and check that its bundle is current and small enough
	@fresh=$$(mktemp -d); trap 'rm -rf "$$fresh"' EXIT; \
	  (cd $(CONSOLE) && $(NPM) run --silent build -- --outDir "$$fresh" --logLevel error); \
	  diff -r "$$fresh" server/console/dist || { echo "server/console/dist is not current: run 'make console'" >&2; exit 1; }
	@cd $(CONSOLE) && $(NPM) run --silent size && $(NPM) run --silent test

.PHONY: console-lint
console-lint: $(CONSOLE_READY) $(TS_CORE)
	@cd $(CONSOLE) && $(NPM) run --silent check

.PHONY: console-e2e
console-e2e: $(CONSOLE_READY) $(TS_CORE) $(PROMETHEUS) test-binary ## test the console in Chromium against a real server and Keycloak (WARIFU_SCREENSHOTS=DIR saves screenshots)
	@.ci/install chromium-headless-shell postgres
	@.ci/brokers keycloak
	@cd $(CONSOLE) && WARIFU_BINARY=$(TEST_BINARY) $(NPM) run --silent e2e

.PHONY: console-bench
console-bench: $(CONSOLE_READY) $(TS_CORE) ## compare the console's speed with 100,000 and with 1,000 claims (needs an idle machine)
	@.ci/install chromium-headless-shell
	@cd $(CONSOLE) && $(NPM) run --silent bench

.PHONY: gen
gen: $(BUF_READY) ## generate the Go code, TypeScript code and API reference from the protobuf files
	cd api && $(BUF) generate
	cd api && $(BUF) generate --template buf.gen.docs.yaml
	cd api && $(BUF) generate --template buf.gen.es.yaml && $(BUF) generate --template buf.gen.console.yaml

.PHONY: docs
docs: ## regenerate the reference pages for the API, commands, settings, errors and metrics
	@.ci/install postgres
	$(GO) test -count=1 ./server -run TestScopes -update
	@$(MAKE) --no-print-directory gen
	$(GO) test -count=1 ./cmd/warifu/e2e -run TestReference -update

# Generates into a temporary directory, so the check modifies nothing and works on uncommitted changes.
.PHONY: gen-check
gen-check: $(BUF_READY)
	@fresh=$$(mktemp -d); trap 'rm -rf "$$fresh"' EXIT; \
	  (cd api && $(BUF) generate -o "$$fresh/api" && $(BUF) generate --template buf.gen.docs.yaml -o "$$fresh/api" && $(BUF) generate --template buf.gen.es.yaml -o "$$fresh/api" && \
	    $(BUF) generate --template buf.gen.console.yaml -o "$$fresh/api"); \
	  for made in api/gen api/openapi.json docs/reference/rpc $(TS)/src/gen $(CONSOLE)/src/gen; do \
	    diff -r "$$fresh/$$made" $$made || { echo "$$made is not current: run 'make gen'" >&2; exit 1; }; \
	  done

.PHONY: api-check
api-check: $(BUF_READY)
	@cd api && $(BUF) lint

# A separate module, because most of the parser's files carry CockroachDB's licence header (see its
# doc.go). Its first build takes minutes. -count=1: the SQL files are outside
# of that module, so Go would not see that a cached result is out of date.
.PHONY: sql-check
sql-check: ## check the SQL with CockroachDB's parser and the project's portability rules
	@cd storage/sqlstore/dialect && $(GO) test $(call no_inlining,github.com/... google.golang.org/...) -count=1 ./...

# A separate module, because nothing else needs the validator's libraries.
.PHONY: openapi-check
openapi-check: ## validate api/openapi.json and check a server's responses against it
	@cd api/validate && $(GO) vet ./... && $(GO) test -vet=off -count=1 ./...

# A separate module, because nothing else needs the library that reads compose files.
.PHONY: compose-check
compose-check: ## validate the Compose files with Docker Compose's parser
	@cd deploy/compose/check && $(GO) vet ./... && $(GO) test -vet=off -count=1 ./...

.PHONY: helm-check
helm-check: test-binary ## install and upgrade the Helm chart on a real control plane, and claim through its servers
	@.ci/install git postgres
	@GO=$(GO) deploy/helm/check.sh

.PHONY: terraform-check
terraform-check: test-binary ## validate and test the Terraform modules, and apply the examples to a real control plane
	@.ci/install git
	@GO=$(GO) deploy/terraform/check.sh

.PHONY: terraform-docs
terraform-docs: ## regenerate the Terraform modules' README tables and server_embedded.tf
	@GO=$(GO) deploy/terraform/check.sh docs

# Builds earlier commits, so it needs the git history.
.PHONY: upgrade-check
upgrade-check: balancers ts-build ## check that data from earlier releases opens and that a rolling upgrade loses nothing
	@.ci/install git postgres
	@WARIFU_UPGRADE=1 $(GO) test -vet=off -count=1 -timeout 20m -run '^TestUpgrade|^TestRollingUpgrade' ./cmd/warifu/reliability

# A separate module, because nothing else needs Grafana's and Prometheus' libraries.
.PHONY: observability
observability: ## regenerate the dashboard and alerts in deploy/observability
	cd deploy/observability && $(GO) run . -out .

.PHONY: observability-check
observability-check: $(PROMTOOL) test-binary ## check that the dashboard and alerts are current, use existing metrics and pass promtool
	@cd deploy/observability && $(GO) vet ./... && PROMTOOL=$(CURDIR)/$(PROMTOOL) $(GO) test -vet=off -count=1 ./...

# A binary records its compiler flags, and anyone must be able to reproduce a published one.
image packages release: GOFLAGS :=

.PHONY: image
image: ## build the container image offline (IMAGE=warifu:latest; needs root and buildah)
	@.ci/install buildah
	deploy/container/build.sh $(IMAGE)

.PHONY: image-check
image-check: ## check that the image runs unprivileged, keeps acknowledged claims and writes only to /data
	@.ci/install buildah pgrep
	@[ "$$(id -u)" -eq 0 ] || { echo "missing: root, without which nothing is run in a chroot: sudo make image-check" >&2; exit 1; }
	@deploy/container/check.sh

.PHONY: set-version
set-version: ## write the version to VERSION and all its copies (TO=0.2.0-rc.1)
	@$(GO) run ./deploy/release/setversion $(TO)

.PHONY: packages
packages: $(GORELEASER) $(CYCLONEDX) ts-build ## build the archive, deb, rpm, npm tarball, wheel and chart into bin/release (PLATFORMS=linux_arm64)
	@$(RELEASE_PATH) deploy/release/build.sh

.PHONY: release-check
release-check: $(GORELEASER) $(CYCLONEDX) ts-build ## build an unpublished release, install each part and deduplicate an event with it (needs root)
	@.ci/install git postgres redis-server systemd-sysusers
	@$(RELEASE_PATH) deploy/release/check.sh

.PHONY: release
release: $(GORELEASER) $(CYCLONEDX) ts-build ## upload the tagged commit's files as a draft release (needs GITHUB_TOKEN)
	@$(RELEASE_PATH) deploy/release/build.sh --publish

.PHONY: workflow-check
workflow-check: $(ACTIONLINT) ## check the GitHub workflows with actionlint
	@$(ACTIONLINT) .github/workflows/*

$(ACTIONLINT):
	@.ci/tool $(CURDIR)/$(@D) github.com/rhysd/actionlint/cmd/actionlint $(ACTIONLINT_VERSION) actionlint

$(GORELEASER):
	@.ci/tool $(CURDIR)/$(@D) github.com/goreleaser/goreleaser/v2 $(GORELEASER_VERSION) goreleaser

$(CYCLONEDX):
	@.ci/tool $(CURDIR)/$(@D) github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod $(CYCLONEDX_VERSION)

# Extracts the target from Debian's package, because installing that would start a Prometheus server.
define extract_from_prometheus_package
@echo "== $(@F), from Debian's Prometheus package"
@mkdir -p $(@D) && dir=$$(mktemp -d) && trap 'rm -rf "$$dir"' EXIT && cd "$$dir" && \
  { apt-get download -qq prometheus >log 2>&1 || { flock --wait 1200 /var/lib/dpkg apt-get update -qq && apt-get download -qq prometheus; } >log 2>&1 || { cat log >&2; echo "missing: $(@F); apt-get could not download prometheus" >&2; exit 1; }; } && \
  dpkg -x prometheus_*.deb . && mv usr/bin/$(@F) $(CURDIR)/$@
endef

# Copies the target from the package of the same name. The argument is its version.
define copy_from_conda_forge
@mkdir -p $(@D) && dir=$$(mktemp -d) && trap 'rm -rf "$$dir"' EXIT && \
  micromamba create --quiet --yes --no-deps --override-channels --channel conda-forge --prefix "$$dir/env" $(@F)=$(1) && \
  cp "$$dir/env/bin/$(@F)" $@
endef

$(PROMTOOL):
	$(extract_from_prometheus_package)

$(PROMETHEUS):
ifeq ($(shell command -v micromamba),)
	$(extract_from_prometheus_package)
else
	@echo "== Prometheus $(PROMETHEUS_VERSION), from conda-forge"
	$(call copy_from_conda_forge,$(PROMETHEUS_VERSION))
endif

$(BUF_READY): api/tools/package.json api/tools/package-lock.json
	@echo "== npm packages of the code generators"
	@cd api/tools && $(NPM) ci $(NPM_FLAGS)
	@touch $@

.PHONY: fmt-check
fmt-check:
	@bad=$$(gofmt -l $$(find . -name '*.go' -not -path './api/*' -not -path './.tools/*' -not -path '*/node_modules/*')); \
	  [ -z "$$bad" ] || { printf 'not formatted:\n%s\n' "$$bad" >&2; exit 1; }

.PHONY: mod-check
mod-check:
	@for module in . $(CORE_MODULES) $(MODULES); do $(GO) -C $$module mod tidy -diff; done

.PHONY: lint
lint: $(GOLANGCI)
	@.ci/lint $(GOLANGCI) deploy/release/compat $(CORE_MODULES) $(MODULES)

$(GOLANGCI):
	@.ci/tool $(CURDIR)/$(@D) github.com/golangci/golangci-lint/v2/cmd/golangci-lint $(GOLANGCI_VERSION) golangci-lint

.PHONY: compat-check
compat-check: $(BUF_READY) test-binary ## check that the released Go API, RPCs, commands and settings still exist
	@.ci/install git
	@cd deploy/release/compat && $(GO) test -vet=off -count=1 -timeout 30m ./...

# The published figures were measured with Go's default, which uses cgo if it can.
proof: CGO_ENABLED :=

# Only production-traefik needs Traefik, so other experiments run without micromamba.
bench_traefik = $(if $(findstring -only,$(BENCH)),$(if $(findstring summary,$(BENCH))$(findstring traefik,$(BENCH)),$(TRAEFIK)),$(TRAEFIK))
.PHONY: bench
bench: ts-build $(bench_traefik) ## compare Warifu with Redis and PostgreSQL; writes loadtest/results/ (BENCH='-only summary')
	@.ci/install redis-server postgres nginx
	$(GO) run ./loadtest/bench $(BENCH)

.PHONY: proof
proof: ## check the capacity model's predictions against a real run (5 min, needs an idle machine; PROOF='-run Fleet')
	@.ci/install postgres
	WARIFU_PROOF=1 $(GO) test -count=1 -v -timeout 20m $(PROOF) ./loadtest/proof

.PHONY: calibrate
calibrate: test-binary ## refresh the capacity planner's built-in measurement (2 min, needs an idle machine)
	@mkdir -p loadtest/results
	{ cat loadtest/scenarios/calibrate.yaml; echo 'lab: {store: embedded}'; } > loadtest/results/calibrate.yaml
	$(TEST_BINARY) loadtest run loadtest/results/calibrate.yaml --quiet --out loadtest/results/calibrate
	$(TEST_BINARY) plan capacity --from loadtest/results/calibrate.json --peak 1000 --retention 1d -o json > loadtest/results/plan.json
	node -p 'JSON.stringify(require("./loadtest/results/plan.json").from, null, 1)' > retention/capacity/reference.json

.PHONY: fuzz
fuzz: ## run each fuzz target (FUZZTIME=20s)
	@$(GO) list -f '{{.Dir}}' $(ALL) | while read -r package; do \
	  for target in $$($(GO) -C "$$package" test -list '^Fuzz' | grep '^Fuzz' || true); do \
	    echo "== $$package $$target"; \
	    $(GO) -C "$$package" test -run '^$$' -fuzz "^$$target$$" -fuzztime $(FUZZTIME) </dev/null; \
	  done; \
	done

.PHONY: clean
clean: ## remove build output and downloaded tools, but keep stored data
	rm -rf bin .tools api/tools/node_modules $(CONSOLE)/node_modules $(TS)/node_modules $(TS)/dist $(TS)/docs
