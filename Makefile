# Petal. `make` lists what it can do.

SHELL       := /bin/bash
export CGO_ENABLED := 0
export GOFLAGS     := -mod=readonly

# The version and the time of its commit, which is that of all files in packages.
VERSION     := $(shell packaging/version.sh)
export SOURCE_DATE_EPOCH := $(lastword $(VERSION))
VERSION     := $(firstword $(VERSION))
LDFLAGS     := -s -w -X petal/appliance.Version=$(VERSION)
DESTDIR     ?=
PREFIX      ?= /usr/local
FUZZTIME    ?= 10m
SOAKTIME    ?= 1h
BENCHTIME   ?= 10s
NODES       ?= 1
ONLY        ?=
SIMFIRST    ?= 0
SIMTIME     ?= 3m
# Packages whose unit tests take seconds together. make quick goes through the others by a
# few cases of the explorer, crashes of a brick against its model, and three seeds.
QUICK       := ./placement ./journal/record ./target/iscsi ./target/login ./target/lun ./target/scsi ./target/serial ./target/session \
               ./cluster/blocklock ./cluster/cache ./cluster/link ./cluster/phrase ./cluster/qos ./cluster/slab ./cluster/times ./cluster/volume ./cluster/wire \
               ./appliance ./appliance/admin ./appliance/export ./appliance/keypair ./appliance/logging ./appliance/offline \
               ./appliance/telemetry ./appliance/transfer ./appliance/api/... ./appliance/config
# The packages that take longest come first, so that none of them is left to run alone at the end.
LONGEST     := ./cluster ./cluster/explore ./cluster/sim ./cluster/brick ./cluster/replica ./appliance/cli ./cluster/consensus
RACE        ?= $(LONGEST) ./journal/... ./cluster/... ./target/... ./appliance/...
# Whole clusters in virtual time that take a minute each under the race detector; others
# like them stay, and the unit tests run all.
CLUSTERS    := DamagedFiles|TwoOfThreeLost|LostBrickIsMadeUpFor|OneOfTwoBricksStandsStill|KillAndRestart|BackAtOnce|BrickIsEmptied|Schedule|TreeWhileLinksMove
# Long searches that step replicas, raft or a brick in one thread, where it can find nothing.
ONETHREAD   := MovesAtRandom|Random|ResendAfterAllRestartedIsKnown|LostRecordsComeBack|MoveBetweenBricks|DataFollows|DataFollowsBricks|LeaseEndsBeforeExclusion|FarBehindFollower|TreeCrashAtEveryCall|MemberCrashAtEveryCall
ONETHREAD   := $(ONETHREAD)|GiveBack|ReserveHolds|LUNsTakenAwayInUse|DeadVoterIsReplaced|LostDirectoryOfOlderLeader|ProposalsTakeEffectOnce|SameSeedSameStory|MentionedCommands
RACESKIP    := ^Test($(CLUSTERS)|$(ONETHREAD))$$

.PHONY: help build csi install deb rpm trial demo quick test unit unit-csi race integration sim bench soak fuzz lint deps proto clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: bin/petal ## the static binary bin/petal

# go build decides what is up to date.
.PHONY: bin/petal
bin/petal:
	@go build -trimpath -ldflags '$(LDFLAGS)' -o $@ ./appliance/cmd/petal

csi: ## the static binary bin/petal-csi, the driver for Kubernetes
	@go -C appliance/csi build -trimpath -ldflags '-s -w -X main.version=$(VERSION)' -o $(CURDIR)/bin/petal-csi ./cmd/petal-csi

install: $(if $(shell command -v go),build) ## bin/petal, its service and manual, as PREFIX=/usr/local and DESTDIR= say
	DESTDIR='$(DESTDIR)' PREFIX='$(PREFIX)' packaging/install.sh

deb: ## the package for Debian and its family, in bin/
rpm: ## the package for Red Hat's and SUSE's families, in bin/
deb rpm: bin/package
	@rm -f bin/petal[-_]*.$@
	@ARCH=$$(go env GOARCH) VERSION='$(VERSION)' bin/nfpm package --config packaging/nfpm.yaml --packager $@ --target bin/

.PHONY: bin/package
bin/package: build
	@VERSION='$(VERSION)' packaging/package.sh

trial: deb rpm ## the packages on a bare Debian: lint, install, run, upgrade, remove, purge; README.md on three of them
	go test -c -o bin/petal-trial.run ./appliance/integration
	packaging/bare.sh packaging/trial.sh
	packaging/booted.sh

demo: build ## four nodes with a mirrored disk at iscsi://127.0.0.1:3260/iqn.2026-11.petal:demo/0
	@bin/petal demo

quick: ## before each commit, under a minute: go vet, quick unit tests, a little of the searches
	go vet ./...
	go test -short $(QUICK)
	go test -short ./journal ./cluster/brick -run 'Model|TestCrash'
	go test ./cluster/explore -run 'TestSmall/^(cut|head-with-tail|move|replaced|three-added)$$'
	go test ./cluster/sim -run 'TestFreshSeeds|TestMutationsApply'

# The seeds of make test are the same from one run to the next, so that what is red
# was made so by a change; make sim and make soak take fresh ones.
test: SIMFIRST = 8300000
test: SIMTIME = 90s
test: export RAPID_SEED = 1
test: deps lint unit unit-csi race sim integration ## everything that CI runs, under 35 minutes on two cores

deps: ## the Debian packages that the tests use (installs them when root)
	@packaging/deps.sh

unit: ## unit tests, with the dear invariants checked
	packaging/gotest.sh -tags invariants $$(go list $(LONGEST) ./... | grep -v appliance/integration)

# It also compiles what TestCSI runs in its guest, which would otherwise hold up the tests beside that.
unit-csi: build ## tests of the driver for Kubernetes, a module of its own, against a real cluster
	cd appliance/csi && PETAL_BIN=$(CURDIR)/bin/petal ../../packaging/gotest.sh -trimpath ./...
	@go -C appliance/csi test -trimpath -vet=off -tags guest -c -o /dev/null

race: ## unit tests of what runs concurrently, under the race detector
	@echo '#include <stdlib.h>' | cc -E - >/dev/null 2>&1 || { echo "SKIPPED: the race detector needs a C compiler (apt install gcc libc6-dev)" >&2; exit 0; }; \
	CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 packaging/gotest.sh -race -exec $(CURDIR)/packaging/raceexec.sh -short -skip '$(RACESKIP)' $$(go list $(RACE) | grep -v -e appliance/integration -e appliance/benchtab -e target/peers -e cluster/sim -e cluster/explore)

integration: build ## bin/petal as real processes, with real initiators; ONLY=PATTERN: tests with such names
	packaging/integration.sh '$(ONLY)'

sim: ## whole clusters in one process: fresh seeds for SIMTIME=3m, or one again with SEED=n
ifdef SEED
	go test -count=1 -timeout 0 -v ./cluster/sim -run 'TestSeed$$' -args -seed $(SEED) $(if $(TRACE),-trace $(abspath $(TRACE)))
else
	packaging/gotest.sh -count=1 -timeout 0 -v ./cluster/sim -run TestFreshSeeds -args -simtime $(SIMTIME) -first $(SIMFIRST)
endif

bench: build ## petal beside tgtd and gotgt, alternating; BENCHTIME=10s a job; NODES=4: a cluster, healthy and with a node dead; ONLY=WORD: pairs with it in their names
	go run ./appliance/benchtab -petal bin/petal -time $(BENCHTIME) -nodes $(NODES) $(if $(ONLY),-only '$(ONLY)')

soak: build ## nodes of earlier releases are upgraded, nodes are killed, stopped, paused, cut off, 100 kills at least, and slowed down under verified load, fresh seeds, SOAKTIME=1h for each; make test and trial on a bare Debian
	PETAL_BIN=$(CURDIR)/bin/petal PETAL_SOAK=$(SOAKTIME) go test -count=1 -timeout 0 -v -run 'TestUpgrade|TestDowngrade|TestNodeDeath|TestWithoutQuorum|TestKillUnderLoad|TestKills$$|TestSlowDisk|TestParity|TestNodesComeAndGo|TestChains|TestModel$$|TestLimits|TestHostProfiles|OnePath|TestShared|TestManyDisks|TestPrometheus|TellsOfDeath|TestCSISoak|Figures' ./appliance/integration
	$(MAKE) sim SIMTIME=$(SOAKTIME)
	PETAL_SOAK=1 go test -count=1 -timeout 0 -v -run 'TestLarge|TestEachStep' ./cluster/explore ./cluster/sim
	PETAL_SOAK=1 go test -count=1 -timeout 0 -run TestTree ./cluster ./cluster/brick
	PETAL_SOAK=1 go test -count=1 -run TestFormats ./appliance/image
	packaging/bare.sh
	$(MAKE) trial

fuzz: ## every FuzzXxx for FUZZTIME=10m each
	@packaging/fuzz.sh $(FUZZTIME)

lint: ## gofmt, go vet, staticcheck (tools/go.mod) if it can be built
	@packaging/lint.sh

proto: ## generated code of cluster/meta/metapb anew (needs protoc: apt install protobuf-compiler)
	@mkdir -p bin && go build -o bin/protoc-gen-go google.golang.org/protobuf/cmd/protoc-gen-go
	PATH=$(CURDIR)/bin:$$PATH protoc --go_out=. --go_opt=paths=source_relative cluster/meta/metapb/meta.proto

clean: ## remove what was built
	rm -rf bin
