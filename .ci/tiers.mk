# Assigns steps and Go packages to the test tiers. The Makefile defines the steps.
# Each argument of .ci/steps is a lane. A tier first builds what its lanes share.

# make test runs every package of the root and core modules that these two lists leave out.
# Benchmarks, planners and test tools:
TOOL_PACKAGES := ./loadtest/% ./deploy/%/check ./retention/capacity% ./retention/size/measure ./storage/storagetest% \
  ./storage/sqlstore/mitm ./storage/sqlstore/pgtest $(addprefix ./internal/,subprocess testbinary) \
  $(addprefix ./cmd/warifu/,internal/loadcmd monitoring simulation/mutants)
# End-to-end tests, the SQL store, and the commands, whose tests each link most of the program:
EXTENDED_PACKAGES := ./cmd/% ./storage/sqlstore% ./internal/ciscripts
# Exceptions to the second list:
SERVER_COMMAND_PACKAGES := $(addprefix ./cmd/warifu/,internal/config internal/daemon simulation)

all_packages = $(patsubst github.com/warifu/warifu/%,./%,$(shell $(GO) list -find $(ALL)))
core_packages = $(SERVER_COMMAND_PACKAGES) $(filter-out $(TOOL_PACKAGES) $(EXTENDED_PACKAGES),$(all_packages))
extended_packages = $(filter-out $(TOOL_PACKAGES) $(SERVER_COMMAND_PACKAGES),$(filter $(EXTENDED_PACKAGES),$(all_packages)))
tool_packages = $(filter $(TOOL_PACKAGES),$(all_packages))

# .ci/run uses the race detector on the packages that serve concurrent claims or run background work.
CONCURRENT_PACKAGES := ./server $(addprefix ./server/,arbiter journal overload quota redelivery settle tenant internal/deliveries internal/traffic) \
  ./storage/bloom ./storage/pebble $(addprefix ./retention/,doubt leasejob sweep webhook) \
  ./sdk/go $(addprefix ./sdk/go/,idemhttp shared/breaker shared/filelog internal/batch internal/detach internal/leases internal/resend internal/runjournal internal/streams) \
  $(addprefix ./sdk/gotests/,client consumer idemhttp outbox) ./internal/txgroup

# Cheapest first.
GO_CHECKS := fmt-check workflow-check mod-check api-check gen-check lint
NODE_CHECKS := console-lint console-check ts-lint

.PHONY: check
check: $(TS_READY) ## check formatting, generated code, lint rules and types without starting a server
	@.ci/steps '$(GO_CHECKS) python-lint' '$(NODE_CHECKS)'

.PHONY: test
test: ## test the server and the Go and TypeScript SDKs on the embedded store; needs only Go, Node and make
	@echo "Building the server and the TypeScript SDK. The first run takes several minutes."
	@QUIET=1 .ci/steps test-binary ts-build
	@echo "Testing. Only failures print details."
	@QUIET=1 .ci/steps go-test 'ts-test readme-test'
	@echo "All tests passed. CONTRIBUTING.md describes the longer tiers, .ci/run and make test-full."

# The steps that end in -subset run a part of a step of make test-full.
.PHONY: test-ci
test-ci: test-binary ts-build $(TS_READY) ## run the checks that .ci/run adds to make test
	@.ci/steps '$(GO_CHECKS) python-lint compat-check broker-subset postgres-subset python-subset' '$(NODE_CHECKS) ts-release-subset ts-extended go-extended race-subset'

EXTENDED_LANE_1 := go-extended go-tools
EXTENDED_LANE_2 := ts-extended simulation
.PHONY: test-extended
test-extended: test-binary ts-build ## run the other tests that need only Go, Node, make and git: commands, long scenarios and tools
	@.ci/steps '$(EXTENDED_LANE_1)' '$(EXTENDED_LANE_2)'

DEPLOY_LANE_1 := $(GO_CHECKS) python-lint release-check compat-check upgrade-check
DEPLOY_LANE_2 := $(NODE_CHECKS) ts-release compose-check sql-check openapi-check observability-check image-check helm-check terraform-check
.PHONY: test-deploy
test-deploy: test-binary ts-build $(TS_READY) ## run the linters and check types, compatibility, the image, Helm, Terraform and packaging
	@.ci/steps '$(DEPLOY_LANE_1)' '$(DEPLOY_LANE_2)'

INTEGRATION_LANE_1 := go-race
INTEGRATION_LANE_2 := broker-test framework-test python-test ts-integration console-e2e go-process postgres-latest examples
.PHONY: test-integration
test-integration: services test-binary ts-build $(TS_READY) ## test with the race detector, PostgreSQL, brokers, injected faults and a browser; installs Debian packages
	@$(WITH_POSTGRES) .ci/steps '$(INTEGRATION_LANE_1)' '$(INTEGRATION_LANE_2)'

# The parts of make test-full, cheapest first, and the steps of each.
FULL_PARTS := test test-extended test-deploy test-integration
test_steps := test
test-extended_steps := $(EXTENDED_LANE_1) $(EXTENDED_LANE_2)
test-deploy_steps := $(DEPLOY_LANE_1) $(DEPLOY_LANE_2)
test-integration_steps := $(INTEGRATION_LANE_1) $(INTEGRATION_LANE_2)

# A part whose steps are all skipped installs and builds nothing.
SKIP_STEPS ?=
.PHONY: test-full
test-full: ## run every check, as each night and before a release; needs Debian, root and micromamba
	@.ci/steps '$(foreach part,$(FULL_PARTS),$(if $(filter-out $(SKIP_STEPS),$($(part)_steps)),$(part)))'

.PHONY: test-changed
test-changed: ## run the steps of make test-full whose inputs have changed since a commit (BASE=origin/main)
	@skipped=$$(.ci/changed "$${BASE:-}" $(foreach part,$(FULL_PARTS),$($(part)_steps))); \
	  SKIP_STEPS=$$skipped $(MAKE) --no-print-directory test-full
