# Every target makes its own virtual environment first if there is none; nothing but Python and make is needed.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
WORKERS ?= 2
# Most tests wait for processes, so twice as many workers as processors finish sooner.
TEST_WORKERS ?= $(shell expr 2 \* $(WORKERS))
FRAMES ?= 100000

.PHONY: run test test-full test-install test-containers check accidents bench bench-cluster chaos churn fuzz sim sim-cluster sim-groups sim-raft sim-shares sim-storage sim-transactions clean venv

venv: $(VENV)/.installed

$(VENV)/.installed: pyproject.toml
	@$(PYTHON) -c 'import sys; sys.exit(0 if sys.version_info >= (3, 11) else "Python 3.11 or newer is needed: make PYTHON=python3.12 …")'
	test -x $(BIN)/python || $(PYTHON) -m venv $(VENV)
	$(BIN)/python -m pip install --quiet --disable-pip-version-check --editable '.[dev]'
	touch $@

run: venv  ## start one broker on 127.0.0.1:9092 (make run ARGS="--port 0")
	$(BIN)/blumfeld up --own-foreground $(ARGS)

test: venv  ## run all tests
	$(BIN)/python -m pytest -n $(TEST_WORKERS) --dist worksteal $(ARGS)

test-full: venv  ## run all tests, and those that take long though others are like them
	$(BIN)/python -m pytest -n $(TEST_WORKERS) --dist worksteal --full $(ARGS)

test-install:  ## the README's `pip install .` without extras, in a new environment with Debian 12's pytest
	set -e; scratch=$$(mktemp -d); trap 'rm -rf "$$scratch"' EXIT; $(PYTHON) -m venv "$$scratch/venv"; \
	"$$scratch/venv/bin/python" -m pip install --quiet --disable-pip-version-check . pytest==7.2.1 pluggy==1.0.0 confluent-kafka gevent; \
	cp tests/plain_install.py "$$scratch/test_plain_install.py"; cd "$$scratch"; venv/bin/python -m pytest -q

test-containers: venv  ## the real Testcontainers modules start the image; needs Docker or podman (ARGS="--engine podman java go")
	$(BIN)/python -m tests.testcontainers_modules $(ARGS)

check: venv  ## ruff on all code, mypy --strict on blumfeld/, import contracts, tests/style
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports --no-cache
	$(BIN)/python -m pytest -q tests/style

fuzz: venv  ## damaged frames, logins and TLS handshakes against broker processes and a controller (make fuzz FRAMES=100000 ARGS="--seed 1")
	$(BIN)/python -m tests.sim.fuzz --frames $(FRAMES) $(ARGS)

bench: venv  ## benchmarks beside Apache Kafka (needs Java and Maven for the peer)
	$(BIN)/python -m bench $(ARGS)

SEEDS ?= 1000

sim-groups: venv  ## the group coordinator and consumers of both protocols under simulated faults (make sim-groups SEEDS=10000)
	$(BIN)/python -m tests.sim.groups --seeds $(SEEDS) --workers $(WORKERS) $(ARGS)

sim: venv  ## whole clusters with all kinds of clients under simulated faults (make sim SEEDS=1000 WORKERS=2)
	$(BIN)/python -m tests.sim.universe --seeds $(SEEDS) --workers $(WORKERS) $(ARGS)

sim-raft: venv  ## the raft core under simulated faults (make sim-raft SEEDS=10000)
	$(BIN)/python -m tests.sim.raft --seeds $(SEEDS) --workers $(WORKERS) $(ARGS)

sim-storage: venv  ## one log on a disk that forgets (make sim-storage SEEDS=10000)
	$(BIN)/python -m tests.sim.storage --seeds $(SEEDS) --workers $(WORKERS) $(ARGS)
	$(BIN)/python -m tests.sim.storage.moves --seeds $(SEEDS)

sim-cluster: venv  ## controller, replicas and logs under simulated faults (make sim-cluster SEEDS=10000)
	$(BIN)/python -m tests.sim.cluster --seeds $(SEEDS) --workers $(WORKERS) $(ARGS)

sim-transactions: venv  ## the coordinator, producers and markers under simulated faults (make sim-transactions SEEDS=10000)
	$(BIN)/python -m tests.sim.transactions --seeds $(SEEDS) --workers $(WORKERS) $(ARGS)

sim-shares: venv  ## share groups, their states and leaders under simulated faults (make sim-shares SEEDS=10000)
	$(BIN)/python -m tests.sim.shares --seeds $(SEEDS) --workers $(WORKERS) $(ARGS)

SEED ?= 0

accidents: venv  ## lost and damaged disks with the documented repairs (make accidents SEED=7 ARGS="--simulated 'static-*'")
	$(BIN)/python -m tests.sim.accidents --seed $(SEED) $(ARGS)

SECONDS ?= 180

chaos: venv  ## three brokers killed, paused, cut off under load (make chaos SECONDS=180 ARGS="--seed 7")
	$(BIN)/python -m tests.crash.chaos --seconds $(SECONDS) $(ARGS)

churn: venv  ## members of groups and their coordinators come, go and are killed (make churn SECONDS=60 ARGS="--seed 7")
	$(BIN)/python -m tests.crash.churn --seconds $(SECONDS) $(ARGS)

bench-cluster: venv  ## three nodes beside Apache Kafka's three: start, throughput, latency, failover
	$(BIN)/python -m bench.cluster $(ARGS)

clean:
	rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache build dist
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
