# `make demo` and `make test` install what they need, as root on Debian or Ubuntu.
# `make quick` needs only Python, and must work with the make 3.81, bash 3.2 and BSD tools of macOS.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory
# Where Python may not keep what it compiles, every command and test process compiles all of it again.
unexport PYTHONDONTWRITEBYTECODE

VENV := .venv
BIN := $(VENV)/bin
KBOOTSTRAP := $(BIN)/kbootstrap
INVENTORY := inventories/lab.yml
# End-to-end tests run what a fresh `pip install .` gives, outside of this checkout.
INSTALLED := $(HOME)/.cache/kbootstrap/installed$(subst /,-,$(CURDIR))
SUITES := env --unset=PYTHONPATH KBOOTSTRAP=$(INSTALLED)/bin/kbootstrap $(BIN)/python -m tests.run_suites
# A test that hangs fails with its stack, instead of taking all of CI's time.
PYTEST := $(BIN)/pytest --dist=worksteal -o faulthandler_timeout=600 -o faulthandler_exit_on_timeout=true
# More processes than CPUs, because many tests wait.
UNIT := $(PYTEST) --numprocesses=4 tests/unit tests/golden
# By module and in order, so that each server starts once, and the contract tests do not wait alone at the end.
LOCAL := GOGC=400 $(PYTEST) --numprocesses=4 --dist=loadfile --no-loadscope-reorder tests/golden tests/contracts tests/unit
FETCH := $(KBOOTSTRAP) artifacts fetch --inventory $(INVENTORY)
NEWER = $(shell $(BIN)/python -c 'from tests.support.e2e.versions import NEWER; print(NEWER)')

LAB_PACKAGES := python3 python3-venv ca-certificates mmdebstrap systemd-container openssh-client iproute2 procps util-linux kmod
BUILD_PACKAGES := git gcc libc6-dev pkg-config libseccomp-dev
TEST_PACKAGES := openssh-server sudo nftables iptables nginx-light libnginx-mod-stream logrotate rclone keepalived shellcheck systemd openssl \
  libcap2-bin tcsh zsh fish busybox-static age jq

.PHONY: help demo demo-down quick test check unit simulated binaries contracts suites bench lock clean lab-packages test-packages installed \
  check-when-idle test-stages test-journey-local coverage release-check

help: ## Show this list
	@awk -F ':.*## ' '/^[a-z0-9%-]+:.*## / { sub("%", "NAME", $$1); printf "  make %-15s%s\n", $$1, $$2 }' $(MAKEFILE_LIST)

$(VENV)/.installed: requirements.lock pyproject.toml kbootstrap/__init__.py scripts/make-venv $(BIN)/python
	@scripts/make-venv $(VENV)
	@touch $@

# The link dangles if its Python was in the cache, and that has been deleted.
$(BIN)/python: ;

# These two come before $(VENV)/.installed among prerequisites: they install Python.
lab-packages:
	@scripts/install-packages $(LAB_PACKAGES) $(BUILD_PACKAGES)

test-packages:
	@scripts/install-packages $(LAB_PACKAGES) $(BUILD_PACKAGES) $(TEST_PACKAGES)

installed: test-packages $(VENV)/.installed
	@scripts/make-installed $(INSTALLED) $(abspath $(BIN))/pip

# The probes share the CPUs of the five hosts: at a higher rate, they lengthen the outage on a small machine.
demo: lab-packages $(VENV)/.installed ## Create an HA cluster on five local test hosts, verify it and run a failover drill
	@$(KBOOTSTRAP) lab up
	@$(FETCH)
	@$(KBOOTSTRAP) up -i $(INVENTORY)
	@$(KBOOTSTRAP) status -i $(INVENTORY)
	@$(KBOOTSTRAP) verify -i $(INVENTORY)
	@$(KBOOTSTRAP) drill run etcd-leader-kill --probe-rate 2 -i $(INVENTORY)
	@echo "Explore the cluster: ssh -F ~/.cache/kbootstrap/lab/lab/ssh_config cp1 kubectl get pods -A"
	@echo "To delete the demo, run: make demo-down"

demo-down: $(VENV)/.installed ## Delete the demo hosts
	@$(KBOOTSTRAP) lab down

quick: $(VENV)/.installed ## Run lint, type and layer checks, golden and fast unit tests (no root needed)
	@$(MAKE) --jobs=2 check unit UNIT='$(UNIT) -m "not slow and not long"'

test: test-packages $(VENV)/.installed ## Run the checks, the local tests that are not long, and a cluster's lifecycle (as root)
	@$(MAKE) --jobs=4 check-when-idle test-stages

# The checks have no deadlines, so they use the CPU time that waiting tests leave.
check-when-idle:
	@chrt --idle 0 $(MAKE) check

test-stages:
	@PYTEST_ADDOPTS='-m "not long"' $(MAKE) simulated binaries installed
	@$(LOCAL) -m "not long"
	@$(SUITES) lifecycle

test-journey-local: test-packages binaries ## Run the long unit, contract and simulated tests (as root)
	@$(FETCH) restic
	@$(LOCAL) -m long
	@PYTEST_ADDOPTS='-m long' $(MAKE) simulated

test-journeys test-long: test-journey-local

check: $(VENV)/.installed ## Run lint, type and layer checks, and build the manual in build/site
	@$(BIN)/ruff check .
	@$(BIN)/ruff format --check .
	@$(BIN)/mypy
	@$(BIN)/lint-imports
	@$(BIN)/mkdocs build --quiet

unit: $(VENV)/.installed ## Run all unit and golden tests
	@$(UNIT)

simulated: $(VENV)/.installed ## Run and interrupt every operation on simulated hosts (no root needed)
	@$(PYTEST) --numprocesses=auto tests/simulated

# Tests that run beside the builds come first. At idle priority, though, Go's TLS handshakes can time out.
binaries: lab-packages $(VENV)/.installed
	@nice $(FETCH)
	@nice $(FETCH) --kubernetes $(NEWER)
	@nice $(FETCH) helm crane age
	@[ -z "$(DEFAULTS)" ] || nice $(KBOOTSTRAP) artifacts fetch --kubernetes $(NEWER)

contracts: test-packages binaries ## Run all contract tests against the programs that kbootstrap depends on
	@$(FETCH) restic
	@GOGC=400 $(PYTEST) --numprocesses=auto tests/contracts

suites: $(VENV)/.installed ## List the end-to-end suites and their parts
	@$(SUITES)

test-%: installed ## Run a suite, or its PART=a,b (as root); test-journeys and test-long (many hours) run several
	@$(SUITES) $*

coverage: $(VENV)/.installed ## Report what the unit, golden and simulated tests cover; details in build/coverage
	@$(UNIT) tests/simulated --cov=kbootstrap --cov-report=term:skip-covered --cov-report=html:build/coverage

release-check: test-packages $(VENV)/.installed ## Run all that a release needs, or its PART=a,b (as root, many hours)
	@$(BIN)/python -m tests.release_check

bench: lab-packages $(VENV)/.installed ## Benchmark against other ways to do the same work; writes docs/benchmarks.md
	@$(BIN)/python benchmarks/run.py --page

lock: ## Regenerate the lock files, with the latest versions
	@scripts/make-lock

clean: ## Remove generated files from this directory
	@rm -rf $(VENV) $(INSTALLED) benchmarks/.venv .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache dist build
