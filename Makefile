# make test          install the test servers, then run the tests, most with the race detector
# make test-engines  run the conformance, migration and upgrade tests on every supported server
# make check         formatting, modules, linters, API compatibility, cross-compilation
# make bench         ours beside the limit and the peers, one run
# make chaos         every test with its full count and its bounds in time: hours, or one of PACKAGES=./jobs
# make soak          five servers under faults, as root: SEED=1 FOR=10m DB=postgres|mysql FAULTS=regexp
# make fuzz          every fuzz target for a minute

export GOFLAGS ?=
STATICCHECK = honnef.co/go/tools/cmd/staticcheck@v0.8.2
TESTFLAGS ?=
PACKAGES ?= ./...
FUZZTIME ?= 1m
SEED ?= 1
FOR ?= 10m
DB ?= postgres
# SQLite is C that a program has translated: with the race detector it takes thrice the time, and no Go code of ours shares its memory.
# Without paths in them, packages that another clone has compiled are not compiled again. The tests run all the same.
RACE = -race -gcflags=modernc.org/sqlite/lib=-race=false -trimpath -count=1
# Or each process with the race detector sleeps for a second at its end, those that the tests start too.
export GORACE ?= atexit_sleep_ms=0
# The longest first, or they run alone at the end.
LONGEST = ./dbrouter ./wsfanout ./jobs ./examples/chat/internal/server ./examples/chat/internal/soak ./cluster/console ./cluster ./election
# These tests drive other processes, which the race detector slows several times. The soak test runs chat with it.
PROGRAMS = ./internal/upgrade ./examples/chat/internal/demo ./examples/chat/deploy ./internal/doctest ./internal/fit ./examples/chat
RACED = $$(go list ./... | grep -vxF "$$(go list $(PROGRAMS))")
MODULES = $$(git ls-files '*/go.mod' | grep -v ^bench/ | xargs -n1 dirname)

.PHONY: test test-engines check bench chaos soak fuzz setup

setup:
	./scripts/setup

test: setup
	go test $(RACE) -p=3 -vet=off -shuffle=on -timeout 10m $(TESTFLAGS) $(LONGEST) $(RACED) # make check vets
	go test -trimpath -count=1 -p=3 -vet=off -shuffle=on -timeout 10m $(TESTFLAGS) $(PROGRAMS)
	printf '%s\n' $(MODULES) | xargs -P2 -I{} go -C {} test $(RACE) -vet=off ./...
	cd bench && go test -trimpath -count=1 -vet=off ./... # nothing concurrent: the peers are compiled once, for make check and for this

# A package joins this target by calling one of lab's matrices in a test.
MATRIX = lab\.(Databases|ObjectStores|AllEngines|MySQLClusters|PostgresClusters)\(
test-engines: export NINES_ENGINES = all
test-engines:
	./scripts/setup
	for package in $$(git grep -lE '$(MATRIX)' -- '*_test.go' | xargs -n1 dirname | sort -u); do \
		go -C $$package test -trimpath -count=1 -vet=off -timeout 30m $(TESTFLAGS) . || failed=1; done; [ -z "$$failed" ]

check:
	./scripts/check $(STATICCHECK)

bench:
	cd bench && go run . $(BENCHFLAGS)

# One package at a time and without the race detector, as the long forms bound times.
chaos: setup
	NINES_CHAOS=1 go test -trimpath -count=1 -p=1 -timeout 5h $(TESTFLAGS) $(PACKAGES)
ifeq ($(PACKAGES),./...)
	for module in $(MODULES); do NINES_CHAOS=1 go -C $$module test -trimpath -count=1 -timeout 1h $(TESTFLAGS) ./... || exit 1; done
endif

# The test binary runs directly, so that its verdict is the last line. Logs go to .cache/soak.
soak: setup
	@rm -rf .cache/soak && go test -c -trimpath -o .cache/soak/soak.test ./examples/chat/internal/soak
	@cd examples/chat/internal/soak && CI=true '$(CURDIR)/.cache/soak/soak.test' -test.v \
		-seed $(SEED) -for $(FOR) -db $(DB) -faults '$(FAULTS)' -out '$(CURDIR)/.cache/soak'

fuzz:
	./scripts/fuzz $(FUZZTIME)
