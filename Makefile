# Everything this project does by command. `make` lists it.

SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
MAKEFLAGS += --no-builtin-rules --warn-undefined-variables
.DEFAULT_GOAL := help

GO ?= go
NPM ?= npm

# The linter, pinned here and nowhere else.
GOLANGCI_VERSION := v2.15.0
GOLANGCI := .tools/bin/golangci-lint-$(GOLANGCI_VERSION)

# What makes releases, and the lists of what is in them.
GORELEASER_VERSION := v2.15.1
CYCLONEDX_VERSION := v1.10.0
RELEASER := .tools/goreleaser-$(GORELEASER_VERSION)-cyclonedx-gomod-$(CYCLONEDX_VERSION)

# Prometheus' tool, which tries the alerts.
PROMTOOL := .tools/bin/promtool

BUF := tools/node_modules/.bin/buf
BUF_READY := api/tools/node_modules/.package-lock.json

TS := sdk/typescript
TS_READY := $(TS)/node_modules/.package-lock.json

CONSOLE := server/console/app
CONSOLE_READY := $(CONSOLE)/node_modules/.package-lock.json

VERSION := $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
# -buildvcs=false: a checkout that git calls "dubious" must build all the same.
BUILD := $(GO) build -trimpath -buildvcs=false -ldflags "-X main.buildVersion=$(VERSION)"

LISTEN ?= 127.0.0.1:8080
IMAGE ?= localhost/warifu:latest
DATA ?= ./warifu-data
# Arguments for `go test`: make test ARGS='-run TestDev ./cmd/...' runs these and nothing of TypeScript
ARGS ?= ./...
# Packages whose tests run fewer cases with the race detector (storagetest.Share)
WHOLE := ./storage/claim ./storage/storagetest ./storage/pebble ./storage/bloom ./storage/sealed
# Arguments for vitest: make ts TS_ARGS='test/core -t lease'
TS_ARGS ?=
# Flags for the benchmarks: make bench BENCH='-only P1,P4'
BENCH ?=
FUZZTIME ?= 20s
SOAK ?= 30m

.PHONY: help
help: ## list the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## /\1\t/' | \
	  while IFS=$$'\t' read -r name text; do printf '  make %-12s %s\n' "$$name" "$$text"; done

.PHONY: build
build: ## build bin/warifu
	@mkdir -p bin
	$(BUILD) -o bin/warifu ./cmd/warifu

.PHONY: run
run: build ## build and start `warifu dev` (LISTEN=127.0.0.1:8080 DATA=./warifu-data)
	@exec bin/warifu dev --listen $(LISTEN) --data $(DATA)

.PHONY: test
test: ## generated code, API, format, modules, and all tests with the race detector
	@.ci/install gcc curl redis-server postgres pgbouncer chromium
	@$(MAKE) --no-print-directory gen-check api-check fmt-check mod-check
	@echo "== tests, race detector on"
	@# Processes of tests need not sleep for a second at their ends, as the detector would have them.
	@# -vet=off: the linter runs all of vet, and once is enough.
	GORACE='atexit_sleep_ms=0' $(GO) test -race -vet=off -buildvcs=false -timeout 25m $(ARGS)
ifeq ($(ARGS),./...)
	@# One goroutine and many cases: the detector would make these ten times as dear, so with it they are a share.
	@echo "== the cases that the race detector had a share of, whole"
	$(GO) test -vet=off -buildvcs=false -timeout 5m $(WHOLE)
	@$(MAKE) --no-print-directory ts console-check
endif

.PHONY: test-deploy
test-deploy: sql-check openapi-check observability-check image-check compose-check terraform-check upgrade-check release-check lint ts-lint console-lint console-e2e ## what takes long: CockroachDB's grammar, dashboard and alerts, the image, Terraform, upgrades, a release, the linters, the console in a browser

.PHONY: quick
quick: ## all Go tests without the race detector
	$(GO) test -buildvcs=false -timeout 10m $(ARGS)

.PHONY: check
check: gen-check api-check fmt-check mod-check test-deploy ts-build ## what needs no running: generated code, API, SQL, format, modules, types, lint

# Node's packages are installed when the lock file changed, and not otherwise.
$(TS_READY): $(TS)/package.json $(TS)/package-lock.json
	@echo "== npm packages of the TypeScript client"
	@cd $(TS) && $(NPM) ci --ignore-scripts --no-audit --no-fund
	@touch $@

# The tests of the package and of other runtimes take what was built, so it comes first.
.PHONY: ts
ts: ts-build ## the TypeScript client: types, package, size, and all its tests (TS_ARGS='test/core')
	@.ci/install chromium postgres
	@echo "== TypeScript: tests"
	cd $(TS) && $(NPM) run --silent test -- $(TS_ARGS)

.PHONY: ts-build
ts-build: $(TS_READY)
	@echo "== TypeScript: types, package, size"
	@cd $(TS) && $(NPM) run --silent types
	@cd $(TS) && $(NPM) run --silent build
	@cd $(TS) && $(NPM) run --silent package

.PHONY: ts-lint
ts-lint: ts-build
	@echo "== TypeScript: eslint, every way to resolve the types, documentation"
	@cd $(TS) && $(NPM) run --silent lint
	@cd $(TS) && $(NPM) run --silent resolutions
	@cd $(TS) && $(NPM) run --silent docs

$(CONSOLE_READY): $(CONSOLE)/package.json $(CONSOLE)/package-lock.json
	@echo "== npm packages of the console"
	@cd $(CONSOLE) && $(NPM) ci --ignore-scripts --no-audit --no-fund
	@touch $@

.PHONY: console
console: $(CONSOLE_READY) ## build server/console/dist, which the binary carries, from server/console/app
	cd $(CONSOLE) && $(NPM) run --silent build

.PHONY: console-check
console-check: $(CONSOLE_READY) $(TS_READY) ## the console: types, tests, size, and that dist is what is built of the sources
	@echo "== console: types, dist, size, tests"
	@cd $(CONSOLE) && $(NPM) run --silent types
	@fresh=$$(mktemp -d); trap 'rm -rf "$$fresh"' EXIT; \
	  (cd $(CONSOLE) && $(NPM) run --silent build -- --outDir "$$fresh" --logLevel error); \
	  diff -r "$$fresh" server/console/dist || { echo "server/console/dist is not current: run 'make console'" >&2; exit 1; }
	@cd $(CONSOLE) && $(NPM) run --silent size && $(NPM) run --silent test

.PHONY: console-lint
console-lint: $(CONSOLE_READY)
	@echo "== console: eslint"
	@cd $(CONSOLE) && $(NPM) run --silent lint

.PHONY: console-e2e
console-e2e: $(CONSOLE_READY) $(TS_READY) ## the console in Chromium before a real server (WARIFU_SCREENSHOTS=DIR keeps pictures)
	@.ci/install chromium postgres
	@echo "== console: in Chromium"
	@cd $(CONSOLE) && $(NPM) run --silent e2e

.PHONY: console-bench
console-bench: $(CONSOLE_READY) $(TS_READY) ## the console's speed with 100,000 claims, relative to 1,000 (needs an idle machine)
	@.ci/install chromium
	@cd $(CONSOLE) && $(NPM) run --silent bench

.PHONY: gen
gen: $(BUF_READY) ## generate api/gen, what TypeScript speaks, and the reference of the API from api/warifu
	cd api && $(BUF) generate
	cd api && $(BUF) generate --template buf.gen.docs.yaml
	cd api && $(BUF) generate --template buf.gen.es.yaml && $(BUF) generate --template buf.gen.console.yaml

.PHONY: docs
docs: ## write docs/reference anew: of the API, commands, settings, errors and metrics
	@.ci/install postgres
	$(GO) test -count=1 -buildvcs=false ./server -run TestScopes -update
	@$(MAKE) --no-print-directory gen
	$(GO) test -count=1 -buildvcs=false ./cmd/warifu -run TestReference -update

# Generates beside the tree, so that a check changes nothing and a change under
# way passes before it is committed.
.PHONY: gen-check
gen-check: $(BUF_READY)
	@echo "== generated code is what the proto files say"
	@fresh=$$(mktemp -d); trap 'rm -rf "$$fresh"' EXIT; \
	  (cd api && $(BUF) generate -o "$$fresh/api" && $(BUF) generate --template buf.gen.docs.yaml -o "$$fresh/api" && $(BUF) generate --template buf.gen.es.yaml -o "$$fresh/api" && \
	    $(BUF) generate --template buf.gen.console.yaml -o "$$fresh/api"); \
	  for made in api/gen api/openapi.json docs/reference/rpc $(TS)/src/gen $(CONSOLE)/src/gen; do \
	    diff -r "$$fresh/$$made" $$made || { echo "$$made is not current: run 'make gen'" >&2; exit 1; }; \
	  done

.PHONY: api-check
api-check: $(BUF_READY)
	@echo "== the API follows its rules and breaks no released client"
	@cd api && $(BUF) lint && $(BUF) breaking --against released.binpb

# A module of its own: most files of the parser it needs name the licence of the
# server in their headers, so nothing but this check depends on it (its doc.go
# says more). Its first build takes minutes. -count=1: the SQL files are outside
# of that module, so Go would not see that a cached result is out of date.
.PHONY: sql-check
sql-check: ## the SQL is SQL for CockroachDB too, by its parser and our rules
	@echo "== the SQL is SQL for CockroachDB too"
	@cd storage/sqlstore/dialect && $(GO) test -count=1 ./...

# A module of its own: nothing else needs the validator's libraries.
.PHONY: openapi-check
openapi-check: ## api/openapi.json is OpenAPI 3.1, and a server speaks as it says
	@echo "== the API's description"
	@cd api/validate && $(GO) vet ./... && $(GO) test -count=1 ./...

# A module of its own: nothing else needs the library that reads compose files.
.PHONY: compose-check
compose-check: ## the compose files, read as docker compose does
	@echo "== compose files"
	@cd deploy/compose/check && $(GO) vet ./... && $(GO) test -count=1 ./...

.PHONY: terraform-check
terraform-check: ## the Terraform modules and examples: valid, tested, applied to an API server of the test's
	@echo "== Terraform"
	@GO=$(GO) nice deploy/terraform/check.sh

.PHONY: cluster-check
cluster-check: ## the Terraform examples on Kubernetes' own control plane (etcd, kube-apiserver, kube-controller-manager in PATH)
	@GO=$(GO) deploy/terraform/check.sh cluster

.PHONY: terraform-docs
terraform-docs: ## write the tables of the Terraform modules' READMEs anew
	@GO=$(GO) deploy/terraform/check.sh docs

# The version before is a commit, so this needs the history.
PREVIOUS := $(CURDIR)/cmd/warifu/reliability/testdata/previous
.PHONY: upgrade-check
upgrade-check: $(BUF_READY) ## from the version before to this one and back, under load: nothing acknowledged is lost
	@echo "== the version before, this one, and the way back"
	@.ci/install git postgres
	@WARIFU_UPGRADE=1 $(GO) test -buildvcs=false -count=1 -timeout 10m -run '^TestUpgrade|^TestRollingUpgrade' ./cmd/warifu/reliability
	@cd api && $(BUF) breaking --against "../.git#ref=$$(git -c safe.directory='*' rev-parse "$$(grep -v '^#' $(PREVIOUS))^{commit}"),subdir=api"

# A module of its own: nothing else needs Grafana's and Prometheus' libraries.
.PHONY: observability
observability: ## write the dashboard and the alerts anew (deploy/observability)
	cd deploy/observability && $(GO) run . -out .

.PHONY: observability-check
observability-check: $(PROMTOOL) ## dashboard and alerts: fresh, about metrics that there are, tried with promtool
	@echo "== dashboard and alerts"
	@cd deploy/observability && $(GO) vet ./... && PROMTOOL=$(CURDIR)/$(PROMTOOL) $(GO) test -count=1 ./...

.PHONY: image
image: ## build the container image, without a network (IMAGE=warifu:latest; root, buildah)
	@.ci/install buildah
	deploy/container/build.sh $(IMAGE)

.PHONY: image-check
image-check: ## the image is built, starts as nobody, keeps what it acknowledged, and writes to /data alone
	@echo "== the container image"
	@.ci/install buildah pkill
	@[ "$$(id -u)" -eq 0 ] || { echo "missing: root, without which nothing is run in a chroot: sudo make image-check" >&2; exit 1; }
	@deploy/container/check.sh

.PHONY: release-check
release-check: $(RELEASER) ## a release of two platforms, not published, and all that is in it
	@echo "== a release, without publishing it"
	@.ci/install git
	@PATH="$(CURDIR)/$(RELEASER):$$PATH" deploy/release/check.sh

$(RELEASER):
	@echo "== building goreleaser $(GORELEASER_VERSION), once"
	@rm -rf $@.part
	@GOBIN=$(CURDIR)/$@.part GOFLAGS= $(GO) install github.com/goreleaser/goreleaser/v2@$(GORELEASER_VERSION)
	@GOBIN=$(CURDIR)/$@.part GOFLAGS= $(GO) install github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@$(CYCLONEDX_VERSION)
	@mv $@.part $@

# Out of Debian's package, which would start a server if it were installed.
$(PROMTOOL):
	@echo "== promtool, out of Debian's package of Prometheus"
	@mkdir -p .tools/bin && dir=$$(mktemp -d) && trap 'rm -rf "$$dir"' EXIT && cd "$$dir" && \
	  { apt-get download -qq prometheus >log 2>&1 || { apt-get update -qq && apt-get download -qq prometheus; } >log 2>&1 || { cat log >&2; echo "missing: promtool; apt-get could not download prometheus" >&2; exit 1; }; } && \
	  dpkg -x prometheus_*.deb . && mv usr/bin/promtool $(CURDIR)/$(PROMTOOL)

.PHONY: release-api
release-api: $(BUF_READY) ## at a release: make today's API the one not to be broken
	cd api && $(BUF) build -o released.binpb

$(BUF_READY): api/tools/package.json api/tools/package-lock.json
	@echo "== npm packages of the code generators"
	@cd api/tools && $(NPM) ci --ignore-scripts --no-audit --no-fund
	@touch $@

.PHONY: fmt-check
fmt-check:
	@echo "== gofmt"
	@bad=$$(gofmt -l $$(find . -name '*.go' -not -path './api/*' -not -path '*/node_modules/*')); \
	  [ -z "$$bad" ] || { printf 'not formatted:\n%s\n' "$$bad" >&2; exit 1; }

.PHONY: mod-check
mod-check:
	@echo "== go.mod is tidy"
	@$(GO) mod tidy -diff

.PHONY: lint
lint: $(GOLANGCI)
	@echo "== golangci-lint $(GOLANGCI_VERSION)"
	@$(GOLANGCI) run ./...

$(GOLANGCI):
	@echo "== building golangci-lint $(GOLANGCI_VERSION), once"
	@mkdir -p .tools/bin
	@GOBIN=$(CURDIR)/.tools/bin GOFLAGS= $(GO) install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(GOLANGCI_VERSION)
	@mv .tools/bin/golangci-lint $@

.PHONY: bench
bench: ts-build ## the performance budgets, beside Redis from Debian; writes loadtest/RESULTS.md (BENCH='-only P1')
	@.ci/install redis-server postgres
	$(GO) run -buildvcs=false ./loadtest/bench $(BENCH)

.PHONY: proof
proof: ## that plans come true: predicts the knee and the disk from low load, and goes there (8 min, an idle machine)
	WARIFU_PROOF=1 $(GO) test -count=1 -v -timeout 20m ./loadtest/proof

.PHONY: fuzz
fuzz: ## every fuzz target for a while (FUZZTIME=20s)
	@for package in $$($(GO) list ./...); do \
	  for target in $$($(GO) test -list '^Fuzz' "$$package" | grep '^Fuzz' || true); do \
	    echo "== $$package $$target"; \
	    $(GO) test -run '^$$' -fuzz "^$$target$$" -fuzztime $(FUZZTIME) "$$package"; \
	  done; \
	done

.PHONY: soak
soak: ts-build ## all tests again and again, the long form of those that have one, new seeds each round (SOAK=30m)
	@.ci/install gcc curl redis-server postgres pgbouncer chromium
	@until=$$(( $$(date +%s) + $$(echo $(SOAK) | sed -E 's/h$$/*3600/; s/m$$/*60/; s/s$$//') )); round=0; \
	  while [ $$(date +%s) -lt $$until ]; do \
	    round=$$((round + 1)); echo "== round $$round"; \
	    WARIFU_SOAK=1 $(GO) test -race -count=1 -timeout 60m $(ARGS); \
	    (cd $(TS) && WARIFU_SOAK=1 $(NPM) run --silent test -- $(TS_ARGS)); \
	  done

.PHONY: clean
clean: ## remove what was built; stored data stays
	rm -rf bin .tools api/tools/node_modules $(CONSOLE)/node_modules $(TS)/node_modules $(TS)/dist $(TS)/docs
