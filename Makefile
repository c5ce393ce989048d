# Needs make, git and python3 with venv; everything else is installed here, at first use.
#   make run     a minute of chaos on five real hosts
#   make test    everything that CI checks
#   make loaded  the tests beside four busy loops a core: 50 minutes with TESTERS=6
#   make compiled   the inner loop of simulations, in C: twice as many seeds a second
#   make referee  the checkers against the referee on a million random histories, two hours of two cores
#   make seeds   FAILING seeds (20) of ten planted bugs through the commands, and GUIDED runs (20,000) of the correct server
#   make fuzz    CASES mutated inputs (400,000) over all commands, without a network: about an hour
#   make night   campaigns with places that fail in every way, RUNS runs: two hours
#   make stalls  planted bugs and correct systems on hosts that stall, RUNS runs (3) of each: 8 minutes
#   make findings  the schedules of docs/findings.md, three times each: about 30 minutes
#   make failover  measure the table of docs/failover.md, on a quiet machine: 80 minutes; goes on where it was
#   make vms     virtual machines as hosts, with every kind of fault: 40 minutes without KVM
#   make attach  faults on ZooKeeper ensembles that systemd and podman run, and everything as it was after them: 12 minutes
#   make search  guided search against random seeds, for docs/search-trials.md: four hours of a core; goes on where it was
#   make journeys  every journey, with those that need hosts for minutes: about an hour
#   make recordings  record again the runs that journeys start from: 10 minutes
#   make bench   what is judged by time, as ratios
#   make audit   known vulnerabilities of what requirements.lock installs; needs the internet

SHELL := /bin/bash
# The distribution's Python, if it is new enough.  It is an optimised build; one that pyenv made took about 8 % longer.
PYTHON ?= $(shell /usr/bin/python3 -c 'import sys; print(sys.executable if sys.version_info >= (3, 11) else "python3")' 2>/dev/null || echo python3)
SEED ?= 7
# Processes in each of the two halves of `make test`.  With four runs on hosts at once on two cores, some servers miss
# their deadlines.
TESTERS ?= 2
VENV := .venv
STAMP := $(VENV)/.installed

.PHONY: run test test-lab test-rest journeys recordings loaded check vms attach bench audit referee seeds search fuzz night stalls findings failover compiled host-packages test-packages clean

run: $(STAMP) host-packages
	$(VENV)/bin/onethrone run --hosts lab:5 --time-limit 60 --seed $(SEED)

test: $(STAMP) host-packages test-packages
	@$(MAKE) --no-print-directory --jobs=2 --output-sync check compiled
	@# Where no image can be made, the tests of containers are skipped, and say why.
	-$(VENV)/bin/onethrone images build
	@$(MAKE) --no-print-directory --jobs=2 --keep-going test-lab test-rest

# The tests marked `lab` mostly wait for hosts, and the others mostly compute.  So the two halves run side by side, and
# the second yields the processor to the first, which holds servers to a time.
IN_CI = not attach and not benchmark and not long_journey and not vms
PYTEST = $(VENV)/bin/python -m pytest -n $(TESTERS) --dist loadfile --durations=20

test-lab:
	$(PYTEST) -m "lab and $(IN_CI)" $(PYTEST_ARGS)

test-rest:
	nice -n 5 $(PYTEST) -m "not lab and $(IN_CI)" $(PYTEST_ARGS)

# Each loop ends with the shell that started it, however that ends.
loaded: $(STAMP) host-packages test-packages compiled
	@for _ in $$(seq $$((4 * $$(nproc)))); do while kill -0 $$$$ 2>/dev/null; do :; done & done; $(MAKE) --no-print-directory test

check: $(STAMP)
	$(VENV)/bin/ruff check .
	$(VENV)/bin/ruff format --check .
	$(VENV)/bin/mypy

vms: $(STAMP) host-packages test-packages
	@tools/require qemu-system-x86_64:qemu-system-x86 qemu-img:qemu-utils
	$(VENV)/bin/python -m pytest -m vms tests/harness/hosts/provision/test_vms*.py tests/harness/hosts/provision/test_every_kind.py $(PYTEST_ARGS)

attach: $(STAMP) host-packages test-packages
	$(VENV)/bin/python -m pytest -m attach tests/harness/runs/test_attach.py tests/harness/runs/test_attach_containers.py $(PYTEST_ARGS)

journeys: $(STAMP) host-packages test-packages
	$(VENV)/bin/python -m pytest tests/journeys $(PYTEST_ARGS)

recordings: $(STAMP) host-packages test-packages
	$(VENV)/bin/python -m tests.journeys.record

bench: $(STAMP) host-packages test-packages compiled
	$(VENV)/bin/python -m pytest -m benchmark -s tests/benchmarks $(PYTEST_ARGS)

audit:
	$(PYTHON) -m venv build/audit
	build/audit/bin/python -m pip install --quiet --disable-pip-version-check pip-audit
	build/audit/bin/pip-audit --strict --require-hashes --disable-pip --requirement requirements.lock

SEEDS ?= 1000000

referee: $(STAMP) compiled
	$(VENV)/bin/python -m tests.checker --seeds $(SEEDS) --processes $$(nproc) --keep build/referee

FAILING ?= 20
GUIDED ?= 20000

seeds: $(STAMP) compiled
	$(VENV)/bin/python -m tests.seeds --failing $(FAILING) --guided $(GUIDED) --processes $$(nproc) --keep build/seeds

search: $(STAMP) compiled
	$(VENV)/bin/python -m tests.benchmarks.search_trials
	$(VENV)/bin/python -m tests.benchmarks.search_results
	$(VENV)/bin/python -m onethrone.harness.shrink.catalogue > docs/bugs.md

CASES ?= 400000

fuzz: $(STAMP) host-packages
	unshare --map-root-user --net sh -c 'ip link set lo up && exec $(VENV)/bin/python -m tests.fuzz.commands --seed $(SEED) --count $(CASES) --keep build/fuzz'

RUNS ?= 200

night: $(STAMP) host-packages
	$(VENV)/bin/python -m tests.night --runs $(RUNS) --results build/night

stalls: RUNS = 3
stalls: $(STAMP) host-packages test-packages
	$(VENV)/bin/python -m tests.stalls --runs $(RUNS)

findings: $(STAMP) host-packages test-packages
	$(VENV)/bin/python -m tests.findings

failover: $(STAMP) host-packages test-packages
	$(VENV)/bin/python -m tests.findings.failover

compiled: $(STAMP)
	@tools/require cc:gcc /usr/include/stdio.h:libc6-dev
	@$(VENV)/bin/python -c 'import os, sysconfig; os.stat(sysconfig.get_path("include") + "/Python.h")' 2>/dev/null || tools/require -f python3-dev
	@$(VENV)/bin/python -m onethrone.harness.simulator.compiled

$(STAMP): requirements.lock pyproject.toml tools/require
	@tools/require $(PYTHON):python3
	@$(PYTHON) -c 'import ensurepip, venv' 2>/dev/null || tools/require -f python3-venv
	$(PYTHON) -m venv $(VENV)
	$(VENV)/bin/python -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements.lock
	$(VENV)/bin/python -m pip install --quiet --disable-pip-version-check --no-deps -e .
	@touch $@

host-packages:
	@tools/require sshd:openssh-server ssh:openssh-client nft:nftables ip:iproute2 faketime:faketime unshare:util-linux newuidmap:uidmap

# A browser for the tests of pages, shells for those of completion, real ZooKeeper, etcd, NATS, Redis and RabbitMQ beside our server, a Python 3.9 as hosts may have, sudo for users without root, and what makes containers.
test-packages:
	@tools/require chromium:chromium javac:default-jdk-headless /usr/share/java/zookeeper.jar:zookeeper etcd:etcd-server nats-server:nats-server redis-server:redis-server redis-sentinel:redis-sentinel /usr/lib/rabbitmq:rabbitmq-server pypy3:pypy3 sudo:sudo ps:procps zsh:zsh fish:fish podman:podman crun:crun runc:runc mmdebstrap:mmdebstrap nc:netcat-openbsd

clean:
	rm -rf $(VENV) build .pytest_cache .mypy_cache .ruff_cache .hypothesis
