# Every target first installs what it needs, so each works on a new machine with make and Python 3.15 or newer.
# ARGS passes arguments to the program that a target runs: make test ARGS='-k watch -x', make run ARGS='--nodes 5'.

PYTHON ?= python3
ARGS ?=
PARTS ?=
# The versions that all targets but `run` and `demo` install. Empty: the newest ones.
PINS ?= tests/pins/newest.txt
# For the simulation: the first seed (random if not set), and the number of seeds in `make test-all`. PROGRAMS: see test-etcd.
export SEED SEEDS PROGRAMS

VENV := .venv
BIN := $(VENV)/bin
RUNNABLE := $(VENV)/runnable
INSTALLED := $(VENV)/installed
FUZZ_INSTALLED := $(VENV)/fuzz-installed
COVERAGE_INSTALLED := $(VENV)/coverage-installed
BENCH_ENV := build/bench-python
BENCH_INSTALLED := $(BENCH_ENV)/installed
DOCS_INSTALLED := $(VENV)/docs-installed
BROWSER_INSTALLED := $(VENV)/browser-installed
GEN_VENV := .gen-venv
GEN_INSTALLED := $(GEN_VENV)/installed

# Older versions of pip take the pins of build tools from the first variable, and newer ones from the second.
PINNED := PIP_CONSTRAINT=$(PINS) PIP_BUILD_CONSTRAINT=$(PINS)
INSTALL := scripts/pip-install
# `make check` runs tests/test_tidy.py.
QUICK_TESTS := -m 'not full and not ci' --dist loadfile --no-loadscope-reorder --ignore tests/test_tidy.py
# If this is set, Python compiles all modules at each start, and the tests start thousands of processes.
export PYTHONDONTWRITEBYTECODE :=
# The commands of this repository's virtual environment come first, for the targets and the programs that they start.
export PATH := $(CURDIR)/$(BIN):$(PATH)

# A virtual environment contains its own path, so that of a copied clone would run the original's code.
ifneq ($(shell test -s $(RUNNABLE) && ! test "$$(cat $(RUNNABLE))" -ef $(VENV) && echo moved),)
$(error This folder was moved or copied. Run `rm -rf $(VENV) $(GEN_VENV) build .etcd-clients`, and try again)
endif

# A virtual environment keeps the Python that created it, whatever PYTHON says later.
OUTDATED := $(foreach each,$(VENV) $(GEN_VENV) $(BENCH_ENV),$(if $(wildcard $(each)/lib/python3.1[1-4]),$(each)))
ifneq ($(strip $(OUTDATED)),)
$(error Coordinator needs Python 3.15 or newer, but an older one is in $(strip $(OUTDATED)). Run `rm -rf $(strip $(OUTDATED)) .etcd-clients`, and try again)
endif

.DEFAULT_GOAL := help
.PHONY: help install run demo test coverage test-all test-etcd test-zookeeper test-consul test-eureka test-systemd kubelet-tools memcached patroni podman-tools qemu programs cfssl etcd zookeeper browser fuzzers helm gen manifests pins docs check fix wheel try-install bench peers clean python

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

install: $(INSTALLED) ## Install the server, the client and the tools into .venv

run: $(RUNNABLE) ## Start a cluster of three nodes in the foreground (ARGS: for `coordinator cluster start`)
	@$(BIN)/coordinator cluster start $(ARGS)

demo: $(RUNNABLE) ## Show how a client notices at once when an instance of a service starts or ends
	@$(BIN)/python scripts/demo $(ARGS)

# More processes than cores, because many tests wait for other processes.
test: $(INSTALLED) ## Run all tests except the slow ones, in about three minutes on two cores (ARGS: for pytest)
	@$(BIN)/python -m pytest $(QUICK_TESTS) -n 4 $(ARGS)

# Measuring slows the tests down, so they get fewer processes and more time. A later option in ARGS overrides these.
coverage: $(COVERAGE_INSTALLED) ## Run the tests of `make test`, and show untested branches in build/coverage/html (ARGS: for pytest)
	@$(BIN)/python -m pytest $(QUICK_TESTS) -n 2 --timeout 300 --cov --cov-report term --cov-report html $(ARGS)

test-all: $(INSTALLED) ## Run all tests, part by part (PARTS='consul faults': only these; ARGS: for pytest)
	@$(MAKE) --no-print-directory programs || echo "The tests that need these programs are skipped."
	@$(BIN)/python -m tests.parts $(PARTS) -- $(ARGS)

test-etcd: $(INSTALLED) cfssl etcd ## Compare etcd's API with a real etcd (PROGRAMS=10000: number of random programs; SEED)
	@$(BIN)/python -m pytest tests/etcd $(ARGS)

test-zookeeper: $(INSTALLED) zookeeper ## Compare with a real ZooKeeper, and run its clients (PROGRAMS, SEED as above)
	@$(BIN)/python -m pytest $(or $(ARGS),tests/zookeeper)

test-consul: $(INSTALLED) ## Compare Consul's API with a real Consul, and run its clients (PROGRAMS, SEED as above)
	@$(BIN)/python -m pytest tests/consul $(ARGS)

test-eureka: $(INSTALLED) ## Compare Eureka's API with a real Eureka server, and run its clients (PROGRAMS, SEED as above)
	@$(BIN)/python -m pytest tests/eureka $(ARGS)

test-systemd: $(INSTALLED) qemu ## Run the manual's commands with a real systemd, in a virtual machine; takes half an hour
	@$(BIN)/python -m pytest -m full tests/systemd $(ARGS)

programs: ## Install the Debian packages that tests need, if they are missing; this needs root
	@scripts/install-debian cfssl chromium curl dig etcd gcc haproxy ip nghttp nginx openssl ps redis spin systemd-analyze zookeeper

cfssl etcd kubelet-tools memcached patroni podman-tools qemu zookeeper:
	@scripts/install-debian $@

browser: $(BROWSER_INSTALLED) ## Install Debian's Chromium and Firefox, for the tests of the dashboard
	@scripts/install-debian chromium
	@scripts/install-debian firefox-esr || true

fuzzers: $(FUZZ_INSTALLED)

helm: ## Install Helm from conda-forge into build/helm; without micromamba, the Helm on the PATH is used
	@test -x build/helm/bin/helm || if command -v micromamba >/dev/null; then \
	    micromamba create --yes --quiet --channel conda-forge --prefix '$(abspath build/helm)' kubernetes-helm=4.2.0; \
	else command -v helm >/dev/null || { echo "Install Helm or micromamba." >&2; exit 1; }; fi

manifests: $(INSTALLED) helm ## Generate the Helm chart's schema and alert rules, and the plain manifests for Kubernetes
	@$(BIN)/python -m scripts.manifests

gen: $(INSTALLED) $(GEN_INSTALLED) ## Generate the protobuf code, the blocking client and the reference pages
	@$(GEN_VENV)/bin/python scripts/gen $(ARGS)
	@$(BIN)/python -m scripts.reference $(ARGS)
	@$(BIN)/python -m scripts.secret_patterns

pins: $(RUNNABLE) ## Pin the packages of the tests and of the image to today's versions
	@$(INSTALL) $(VENV) uv
	@$(BIN)/python -m scripts.pins
	@rm -rf .etcd-clients    # The tests install their clients again.

docs: $(DOCS_INSTALLED) ## Build the manual as a site with search in build/site (ARGS=serve: show it in a browser)
	@NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs $(or $(ARGS),build) --config-file scripts/site/mkdocs.yml

check: $(INSTALLED) $(GEN_INSTALLED) ## Check generated files, links, format, lint, types and the project's own rules; change nothing
	@$(GEN_VENV)/bin/python scripts/gen --check
	@$(BIN)/python -m scripts.reference --check
	@out=$$($(MAKE) --no-print-directory docs ARGS= 2>&1) || { echo "$$out"; exit 1; }
	@$(BIN)/ruff format --check --quiet --diff .
	@$(BIN)/ruff check --quiet .
	@$(BIN)/python scripts/check-javascript
	@$(BIN)/mypy --platform linux
	@$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin
	@$(BIN)/python -m pytest --quiet tests/test_tidy.py $(ARGS)

fix: $(INSTALLED) gen ## Generate code, and fix format and lint where tools can
	@$(BIN)/ruff check --fix $(ARGS) .
	@$(BIN)/ruff format .
	@$(BIN)/python scripts/check-javascript --fix

wheel: $(INSTALLED) ## Build wheels and source distributions of server and client in dist/
	@rm -rf dist; mkdir dist
	@for project in . client; do $(BIN)/python -m build --outdir dist $(ARGS) $$project >dist/log 2>&1 || { cat dist/log; exit 1; }; done
	@rm dist/log; ls dist/*

try-install: $(INSTALLED) ## Install into an empty environment and use it there (ARGS: for pip install)
	@$(PINNED) $(BIN)/python scripts/try-install $(ARGS)

bench: $(BENCH_INSTALLED) peers ## Compare with etcd, ZooKeeper, Consul and Eureka (ARGS: --quick, --operations, or other options of benchmarks/run.py)
	@$(BENCH_ENV)/bin/python benchmarks/run.py $(ARGS)

# Systems that can't be installed are left out of the comparison.
peers:
	@scripts/install-debian etcd nghttp redis zookeeper || true

clean: ## Stop the cluster of this repository; delete its data, the virtual environments, builds and caches
	@if [ -e .cluster/cluster.json ]; then $(MAKE) --silent $(RUNNABLE) && $(BIN)/coordinator cluster stop --data-dir .cluster; fi
	rm -rf .cluster .etcd-clients $(VENV) $(GEN_VENV) build dist *.egg-info client/*.egg-info
	rm -rf .mypy_cache .ruff_cache .pytest_cache .hypothesis .fuzz
	find . -name __pycache__ -type d -prune -exec rm -rf {} +

# Checks the Python that creates the virtual environments, because pip's own error messages are hard to understand.
python:
	@command -v $(PYTHON) >/dev/null || { \
	    echo "$(PYTHON) is not installed. Install Python 3.15 or newer, or give its path: make PYTHON=/path/to/python3" >&2; exit 1; }
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 15))' || { \
	    echo "$$($(PYTHON) --version) is too old: Coordinator needs Python 3.15 or newer. Install it (docs/start/install.md#get-python), and add PYTHON=python3.15 to this command." >&2; exit 1; }
	@$(PYTHON) -c 'import ensurepip, venv' 2>/dev/null || { \
	    echo "$(PYTHON) can't create virtual environments. On Debian and Ubuntu: apt install python3-venv" >&2; exit 1; }
	@$(PYTHON) -c 'import compression.zstd' 2>/dev/null || { \
	    echo "$(PYTHON) was built without Zstandard. Install its headers (libzstd-dev), and build Python again." >&2; exit 1; }

# pip comes last, so an environment whose creation was interrupted lacks it.
$(BIN)/pip $(GEN_VENV)/bin/pip:
	@$(MAKE) --no-print-directory python
	@echo "Creating $(@:/bin/pip=) ..."
	@$(PYTHON) -m venv $(@:/bin/pip=)

# Python compiles a module when it is first imported, and a cluster imports few of them.
$(RUNNABLE): pyproject.toml | $(BIN)/pip
	@$(INSTALL) $(VENV) --no-compile -e '.[examples]'
	@(cd $(VENV) && pwd) >$@

$(INSTALLED): pyproject.toml client/pyproject.toml $(PINS) | $(BIN)/pip
	@$(PINNED) $(INSTALL) $(VENV) -e './client[cli]' -e '.[dev]'
	@(cd $(VENV) && pwd) >$(RUNNABLE)
	@touch $@

$(FUZZ_INSTALLED): $(INSTALLED)
	@$(PINNED) $(INSTALL) $(VENV) -e '.[fuzz]'
	@$(BIN)/python -m venv $(VENV)/schemathesis    # It needs another version of jsonschema-rs than a node.
	@$(INSTALL) $(VENV)/schemathesis -r tests/pins/separate/schemathesis.txt
	@touch $@

$(BROWSER_INSTALLED): $(INSTALLED)
	@$(PINNED) $(INSTALL) $(VENV) -e '.[browser]'
	@touch $@

$(COVERAGE_INSTALLED): $(INSTALLED)
	@$(PINNED) $(INSTALL) $(VENV) -e '.[coverage]'
	@touch $@

$(DOCS_INSTALLED): $(INSTALLED)
	@$(PINNED) $(INSTALL) $(VENV) -e '.[docs]'
	@touch $@

# conda-forge's Python is built with profile-guided optimization, unlike one that pyenv builds by default.
$(BENCH_INSTALLED): pyproject.toml client/pyproject.toml $(PINS)
	@test -x $(BENCH_ENV)/bin/python || { command -v micromamba >/dev/null && \
	    micromamba create --yes --quiet --channel conda-forge --prefix '$(abspath $(BENCH_ENV))' python=3.15 pip; } || { \
	    echo "micromamba is missing or can't install Python 3.15, so the benchmark uses $(PYTHON), which may be slower."; \
	    $(MAKE) --no-print-directory python && $(PYTHON) -m venv --clear $(BENCH_ENV); }
	@$(PINNED) $(INSTALL) $(BENCH_ENV) --root-user-action ignore -e './client[cli]' -e '.[dev,bench]'
	@touch $@

$(GEN_INSTALLED): scripts/gen-requirements.txt | $(GEN_VENV)/bin/pip
	@$(INSTALL) $(GEN_VENV) -r scripts/gen-requirements.txt
	@touch $@
