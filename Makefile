# Every target first installs what it needs, so each works on a new machine with make and Python 3.11 or newer.
# ARGS passes arguments to the program that a target runs: make test ARGS='-k watch -x', make run ARGS='--nodes 5'.

PYTHON ?= python3
ARGS ?=
# For the simulation: the first seed (random if not set), and the number of seeds in `make test-all`. PROGRAMS: see test-etcd.
export SEED SEEDS PROGRAMS

VENV := .venv
BIN := $(VENV)/bin
INSTALLED := $(VENV)/installed
FUZZ_INSTALLED := $(VENV)/fuzz-installed
BENCH_INSTALLED := $(VENV)/bench-installed
DOCS_INSTALLED := $(VENV)/docs-installed
BROWSER_INSTALLED := $(VENV)/browser-installed
GEN_VENV := .gen-venv
GEN_INSTALLED := $(GEN_VENV)/installed

# More processes than cores, because many tests wait for other processes. `make check` runs tests/test_tidy.py, and
# `make test-etcd` runs tests/etcd.
QUICK_TESTS := -m 'not full' -n 6 --dist loadfile --no-loadscope-reorder --ignore tests/test_tidy.py --ignore tests/etcd --ignore tests/consul

HOSTED_TESTS := tests/unit/api tests/unit/client tests/unit/gateways/etcd tests/unit/net/grpc tests/unit/server/test_server.py \
    tests/unit/test_costs.py tests/cluster

PIP_FLAGS := --quiet --disable-pip-version-check --no-input
# If this is set, Python compiles all modules at each start, and the tests start thousands of processes.
export PYTHONDONTWRITEBYTECODE :=
# The commands of this repository's virtual environment come first, for the targets and the programs that they start.
export PATH := $(CURDIR)/$(BIN):$(PATH)

.DEFAULT_GOAL := help
.PHONY: help install run demo test test-all test-etcd test-zookeeper test-consul test-eureka etcd zookeeper browser gen docs check fix wheel try-install bench peers clean python

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

install: $(INSTALLED) ## Install the server, the client and the tools into .venv

run: $(INSTALLED) ## Start a cluster of three nodes in the foreground (ARGS: for `coordinator cluster start`)
	@$(BIN)/coordinator cluster start $(ARGS)

demo: $(INSTALLED) ## Show how a client notices at once when an instance of a service starts or ends
	@$(BIN)/python scripts/demo $(ARGS)

test: $(INSTALLED) ## Run all tests except the slow ones, in about three minutes on two cores (ARGS: for pytest)
	@$(BIN)/python -m pytest $(QUICK_TESTS) -m 'not full and not ci' $(ARGS)

# Without ARGS, the tests that depend on the gRPC server or the client's transport run a second time, with grpcio for both.
# The timed tests mostly wait, so simulations use the idle processor time meanwhile. Status 5 means that no test was selected.
test-all: $(INSTALLED) $(FUZZ_INSTALLED) ## Run all tests (ARGS: for pytest; SEEDS=2000: number of simulations)
	@$(MAKE) --no-print-directory etcd || echo "The tests that need etcd are skipped."
	@$(MAKE) --no-print-directory zookeeper || echo "The tests that need Debian's ZooKeeper are skipped."
	@$(MAKE) --no-print-directory browser || echo "The tests that need a browser are skipped."
	@export THOROUGH=1; run() { $(BIN)/python -m pytest "$$@" $(ARGS); note $$?; }; \
	    note() { case $$1 in 0) passed=1;; 5) ;; *) failed=1;; esac; }; \
	    run -m 'not timed and not background' -n 6 --dist loadgroup; \
	    log=$$(mktemp); nice -n 19 $(BIN)/python -m pytest -m background -n 2 --maxschedchunk 1 $(ARGS) >$$log 2>&1 & \
	    run -m timed -n 2 --dist loadfile; \
	    $(if $(ARGS),,export COORDINATOR_GRPC_HOST=grpcio COORDINATOR_TRANSPORT=grpcio; run $(QUICK_TESTS) $(HOSTED_TESTS);) \
	    wait $$!; note $$?; cat $$log; rm $$log; \
	    [ -n "$$passed" ] && [ -z "$$failed" ]

test-etcd: $(INSTALLED) etcd ## Compare etcd's API with a real etcd (PROGRAMS=10000: number of random programs; SEED)
	@$(BIN)/python -m pytest tests/etcd $(ARGS)

test-zookeeper: $(INSTALLED) zookeeper ## Compare with a real ZooKeeper, and run its clients (PROGRAMS, SEED as above)
	@$(BIN)/python -m pytest $(or $(ARGS),tests/zookeeper)

test-consul: $(INSTALLED) ## Compare Consul's API with a real Consul, and run its clients (PROGRAMS, SEED as above)
	@$(BIN)/python -m pytest tests/consul $(ARGS)

test-eureka: $(INSTALLED) ## Compare Eureka's API with a real Eureka server, and run its clients (PROGRAMS, SEED as above)
	@$(BIN)/python -m pytest tests/eureka $(ARGS)

# Installs Debian's packages if there is no etcd. This needs root.
etcd:
	@command -v etcd >/dev/null && command -v etcdctl >/dev/null || { \
	    echo "Installing Debian's etcd-server and etcd-client ..."; \
	    { apt-get update -qq && RUNLEVEL=1 DEBIAN_FRONTEND=noninteractive apt-get install -qq -y etcd-server etcd-client; } \
	        >/dev/null 2>&1 || { echo "etcd is not installed. On Debian and Ubuntu: apt install etcd-server etcd-client" >&2; exit 1; }; }

# Installs Debian's package if there is no ZooKeeper. This needs root.
zookeeper:
	@[ -e /usr/share/java/zookeeper.jar ] && command -v java >/dev/null || { \
	    echo "Installing Debian's zookeeper ..."; \
	    { apt-get update -qq && RUNLEVEL=1 DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends zookeeper; } \
	        >/dev/null 2>&1 || { echo "ZooKeeper is not installed. On Debian and Ubuntu: apt install zookeeper" >&2; exit 1; }; }

# Installs Debian's package if there is no browser. This needs root.
browser: $(BROWSER_INSTALLED) ## Install Debian's Chromium, for the tests of the dashboard
	@command -v chromium >/dev/null || command -v chromium-browser >/dev/null || command -v google-chrome >/dev/null || { \
	    echo "Installing Debian's chromium ..."; \
	    { apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -qq -y chromium; } >/dev/null 2>&1 \
	        || { echo "There is no browser. On Debian and Ubuntu: apt install chromium" >&2; exit 1; }; }

gen: $(INSTALLED) $(GEN_INSTALLED) ## Generate the protobuf code, the blocking client and the reference pages
	@$(GEN_VENV)/bin/python scripts/gen $(ARGS)
	@$(BIN)/python -m scripts.reference $(ARGS)

docs: $(DOCS_INSTALLED) ## Build the manual as a site with search in build/site (ARGS=serve: show it in a browser)
	@NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs $(or $(ARGS),build) --config-file scripts/site/mkdocs.yml

check: $(INSTALLED) $(GEN_INSTALLED) ## Check generated files, links, format, lint, types and the project's own rules; change nothing
	@$(GEN_VENV)/bin/python scripts/gen --check
	@$(BIN)/python -m scripts.reference --check
	@out=$$($(MAKE) --no-print-directory docs ARGS= 2>&1) || { echo "$$out"; exit 1; }
	@$(BIN)/ruff format --check --quiet --diff .
	@$(BIN)/ruff check --quiet .
	@$(BIN)/mypy --platform linux
	@$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin
	@$(BIN)/python -m pytest --quiet tests/test_tidy.py $(ARGS)

fix: $(INSTALLED) gen ## Generate code, and fix format and lint where tools can
	@$(BIN)/ruff check --fix $(ARGS) .
	@$(BIN)/ruff format .

wheel: $(INSTALLED) ## Build wheels and source distributions of server and client in dist/
	@rm -rf dist; mkdir dist
	@for project in . client; do $(BIN)/python -m build --outdir dist $(ARGS) $$project >dist/log 2>&1 || { cat dist/log; exit 1; }; done
	@rm dist/log; ls dist/*

try-install: $(INSTALLED) ## Install into an empty environment and use it there (ARGS: for pip install)
	@$(BIN)/python scripts/try-install $(ARGS)

bench: $(INSTALLED) $(BENCH_INSTALLED) peers ## Compare with etcd, ZooKeeper, Consul and Eureka (ARGS: --quick, or other options of benchmarks/run.py)
	@$(BIN)/python benchmarks/run.py $(ARGS)

# Installs Debian's packages if they are missing. Systems that can't be installed are left out of the comparison.
peers:
	@command -v etcd >/dev/null && command -v h2load >/dev/null && [ -e /usr/share/java/zookeeper.jar ] || { \
	    echo "Installing Debian's etcd-server, zookeeper and nghttp2-client ..."; \
	    { apt-get update -qq && RUNLEVEL=1 DEBIAN_FRONTEND=noninteractive apt-get install -qq -y \
	        etcd-server zookeeper nghttp2-client; } \
	        >/dev/null 2>&1 || true; }

clean: ## Stop the cluster of this repository; delete its data, the virtual environments, builds and caches
	@if [ -e .cluster/cluster.json ]; then $(MAKE) --no-print-directory install && $(BIN)/coordinator cluster stop --data-dir .cluster; fi
	rm -rf .cluster .etcd-clients $(VENV) $(GEN_VENV) build dist *.egg-info client/*.egg-info
	rm -rf .mypy_cache .ruff_cache .pytest_cache .hypothesis .fuzz
	find . -name __pycache__ -type d -prune -exec rm -rf {} +

# Checks the Python that creates the virtual environments, because pip's own error messages are hard to understand.
python:
	@command -v $(PYTHON) >/dev/null || { \
	    echo "$(PYTHON) is not installed. Install Python 3.11 or newer, or give its path: make PYTHON=/path/to/python3" >&2; exit 1; }
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || { \
	    echo "$$($(PYTHON) --version) is too old: Coordinator needs 3.11 or newer. Choose another: make PYTHON=python3.12" >&2; exit 1; }
	@$(PYTHON) -c 'import ensurepip, venv' 2>/dev/null || { \
	    echo "$(PYTHON) can't create virtual environments. On Debian and Ubuntu: apt install python3-venv" >&2; exit 1; }

$(INSTALLED): pyproject.toml client/pyproject.toml
	@test -x $(BIN)/python || { $(MAKE) --no-print-directory python && $(PYTHON) -m venv $(VENV); }
	@echo "Installing into $(VENV) ..."
	@PYTHONWARNINGS=ignore $(BIN)/python -m pip install $(PIP_FLAGS) -e './client[cli]' -e '.[dev]'
	@touch $@

$(FUZZ_INSTALLED): $(INSTALLED)
	@PYTHONWARNINGS=ignore $(BIN)/python -m pip install $(PIP_FLAGS) -e '.[fuzz]'
	@$(BIN)/python -m venv $(VENV)/schemathesis    # It needs another version of jsonschema-rs than a node.
	@PYTHONWARNINGS=ignore $(VENV)/schemathesis/bin/python -m pip install $(PIP_FLAGS) 'schemathesis>=4.32'
	@touch $@

$(BROWSER_INSTALLED): $(INSTALLED)
	@PYTHONWARNINGS=ignore $(BIN)/python -m pip install $(PIP_FLAGS) -e '.[browser]'
	@touch $@

$(DOCS_INSTALLED): $(INSTALLED)
	@PYTHONWARNINGS=ignore $(BIN)/python -m pip install $(PIP_FLAGS) -e '.[docs]'
	@touch $@

$(BENCH_INSTALLED): $(INSTALLED)
	@PYTHONWARNINGS=ignore $(BIN)/python -m pip install $(PIP_FLAGS) -e '.[bench]'
	@touch $@

$(GEN_INSTALLED): scripts/gen-requirements.txt
	@test -x $(GEN_VENV)/bin/python || { $(MAKE) --no-print-directory python && $(PYTHON) -m venv $(GEN_VENV); }
	@echo "Installing into $(GEN_VENV) ..."
	@$(GEN_VENV)/bin/python -m pip install $(PIP_FLAGS) -r scripts/gen-requirements.txt
	@touch $@
