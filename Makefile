# Run `make` without arguments to list the targets.

SHELL       := /bin/bash
export CGO_ENABLED := 0
export GOFLAGS     := -mod=readonly

# The version and the time of its commit, which becomes the timestamp of all packaged files.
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
# Packages whose unit tests take seconds in total. make quick samples the others with a
# few explorer cases, brick crash tests against the model, and three simulator seeds.
QUICK       := ./placement ./journal/record ./target/iscsi ./target/login ./target/lun ./target/scsi ./target/serial ./target/session \
               ./cluster/blocklock ./cluster/cache ./cluster/link ./cluster/phrase ./cluster/qos ./cluster/slab ./cluster/times ./cluster/volume ./cluster/wire \
               ./appliance ./appliance/admin ./appliance/export ./appliance/keypair ./appliance/logging ./appliance/offline \
               ./appliance/telemetry ./appliance/transfer ./appliance/api/... ./appliance/config
# The packages that take longest come first, so that none of them is left to run alone at the end.
LONGEST     := ./cluster ./cluster/explore ./cluster/sim ./cluster/brick ./cluster/replica ./appliance/cli ./cluster/consensus
RACE        ?= $(LONGEST) ./journal/... ./cluster/... ./target/... ./appliance/...
# Cluster tests that take a minute each under the race detector. make race skips them but runs
# similar ones; make unit runs them all.
CLUSTERS    := DamagedFiles|TwoOfThreeLost|LostBrickIsReplaced|OneOfTwoBricksStalls|KillAndRestart|BackAtOnce|BrickIsEmptied|Schedule|TreeWhileLinksMove|ReplaceOnlyBrick|ConvertSnapshots|PassOutlivesItsBrick
# Long searches that run in a single thread, where the race detector cannot find anything.
ONETHREAD   := MovesAtRandom|Random|ResendAfterAllRestartedIsKnown|LostRecordsComeBack|MoveBetweenBricks|DataFollows|DataFollowsBricks|LeaseEndsBeforeExclusion|FarBehindFollower|TreeCrashAtEveryCall|MemberCrashAtEveryCall
ONETHREAD   := $(ONETHREAD)|GiveBack|ReserveHolds|LUNsTakenAwayInUse|DeadVoterIsReplaced|LostDirectoryOfOlderLeader|ProposalsTakeEffectOnce|SameSeedSameStory|MentionedCommands
ONETHREAD   := $(ONETHREAD)|ScaleChangeKeepsLeases|CrashWithJournalElsewhere|MoveJournalCrash|OtherSystems|Tidy.*
RACESKIP    := ^Test($(CLUSTERS)|$(ONETHREAD))$$

.PHONY: help build csi install deb rpm trial demo quick test unit unit-csi race integration sim bench soak fuzz lint deps proto clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: bin/petal ## build the static binary bin/petal

# go build decides what is up to date.
.PHONY: bin/petal
bin/petal:
	@go build -trimpath -ldflags '$(LDFLAGS)' -o $@ ./appliance/cmd/petal

csi: ## build the static binary bin/petal-csi, the driver for Kubernetes
	@go -C appliance/csi build -trimpath -ldflags '-s -w -X main.version=$(VERSION)' -o $(CURDIR)/bin/petal-csi ./cmd/petal-csi

install: $(if $(shell command -v go),build) ## install bin/petal, its service and its manual (PREFIX=/usr/local, DESTDIR=)
	DESTDIR='$(DESTDIR)' PREFIX='$(PREFIX)' packaging/install.sh

deb: ## build the packages for Debian-based systems in bin/
rpm: ## build the packages for Red Hat and SUSE systems in bin/
deb rpm: bin/package
	@rm -f bin/petal[-_]*.$@
	@for config in packaging/nfpm*.yaml $(if $(filter deb,$@),packaging/proxmox/nfpm.yaml); do \
		ARCH=$$(go env GOARCH) VERSION='$(VERSION)' bin/nfpm package --config $$config --packager $@ --target bin/ || exit; \
	done

.PHONY: bin/package
bin/package: build
	@VERSION='$(VERSION)' packaging/package.sh

trial: deb rpm ## lint, install, run, upgrade and remove the packages on a fresh Debian; follow README.md on three machines
	go test -c -o bin/petal-trial.run ./appliance/integration
	packaging/bare.sh packaging/trial.sh
	packaging/booted.sh

demo: build ## run four nodes with a mirrored disk at iscsi://127.0.0.1:3260/iqn.2026-11.petal:demo/0
	@bin/petal demo

quick: ## check before a commit, in under a minute: go vet, fast unit tests and a sample of the slow ones
	go vet ./...
	go test -short $(QUICK)
	go test -short ./journal ./cluster/brick -run 'Model|TestCrash'
	go test ./cluster/explore -run 'TestSmall/^(cut|head-with-tail|move|replaced|three-added)$$'
	go test ./cluster/sim -run 'TestFreshSeeds|TestMutationsApply'

# make test uses fixed seeds, so that a new failure is always caused by a change.
# make sim and make soak use fresh seeds.
test: SIMFIRST = 8300000
test: SIMTIME = 60s
test: export RAPID_SEED = 1
test: deps lint unit unit-csi race sim integration ## run everything that CI runs, in under 40 minutes on two cores

deps: ## check for the Debian packages that the tests need (installs them if run as root)
	@packaging/deps.sh

unit: ## run the unit tests, with expensive invariant checks enabled
	packaging/gotest.sh -tags invariants $$(go list $(LONGEST) ./... | grep -v appliance/integration)

# This also compiles the tests that TestCSI runs in its guest, which would otherwise delay concurrent tests.
unit-csi: build ## test the Kubernetes driver (a separate module) against a real cluster
	cd appliance/csi && PETAL_BIN=$(CURDIR)/bin/petal ../../packaging/gotest.sh -trimpath ./...
	@go -C appliance/csi test -trimpath -vet=off -tags guest -c -o /dev/null

race: ## run the unit tests of concurrent code under the race detector
	@echo '#include <stdlib.h>' | cc -E - >/dev/null 2>&1 || { echo "SKIPPED: the race detector needs a C compiler (apt install gcc libc6-dev)" >&2; exit 0; }; \
	CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 packaging/gotest.sh -race -exec $(CURDIR)/packaging/raceexec.sh -short -skip '$(RACESKIP)' $$(go list $(RACE) | grep -v -e appliance/integration -e appliance/benchtab -e target/peers -e cluster/sim -e cluster/explore -e appliance/operator -e appliance/surface -e appliance/web/form -e appliance/hostscript)

integration: build ## test bin/petal as real processes with real initiators (ONLY=PATTERN selects tests)
	packaging/integration.sh '$(ONLY)'

sim: ## simulate whole clusters with fresh seeds for SIMTIME=3m, or replay one with SEED=n
ifdef SEED
	go test -count=1 -timeout 0 -v ./cluster/sim -run 'TestSeed$$' -args -seed $(SEED) $(if $(TRACE),-trace $(abspath $(TRACE)))
else
	packaging/gotest.sh -count=1 -timeout 0 -v ./cluster/sim -run TestFreshSeeds -args -simtime $(SIMTIME) -first $(SIMFIRST)
endif

bench: build ## compare petal with tgtd and gotgt (BENCHTIME=10s per job; NODES=4 for a cluster; ONLY=WORD selects pairs; BEFORE=BINARY for an earlier petal)
	go run ./appliance/benchtab -petal bin/petal -time $(BENCHTIME) -nodes $(NODES) $(if $(ONLY),-only '$(ONLY)') $(if $(BEFORE),-before '$(BEFORE)')

soak: build ## run long upgrade and fault tests under verified load (SOAKTIME=1h each), then test and trial on a fresh Debian
	for commit in 46ce3d5 430552f bb2eeb9c; do packaging/released.sh $$commit || exit; done # the tests have no network to download modules
	PETAL_BIN=$(CURDIR)/bin/petal PETAL_SOAK=$(SOAKTIME) go test -count=1 -timeout 0 -v -run 'TestUpgrade|TestDowngrade|TestNodeDeath|TestWithoutQuorum|TestKillUnderLoad|TestKills$$|TestSlowDisk|TestParity|TestNodesComeAndGo|TestReplaceInPair|TestHome|TestKernelHome|TestLargeMachines|TestAddressesChange|TestTimeScale|TestChains|TestModel$$|TestLimits|TestHostProfiles|OnePath|TestShared|TestManyDisks|TestManyClones|TestPrometheus|TellsOfDeath|TestDashboard(Pages|Forms|ReplacesNode)|TestCSISoak|TestAttach|TestLibvirt|TestClasses|Figures' ./appliance/integration
	PETAL_BIN=$(CURDIR)/bin/petal PETAL_SOAK=1 go test -count=1 -timeout 0 -v -parallel 5 -run TestOperator ./appliance/integration
	PETAL_BIN=$(CURDIR)/bin/petal PETAL_SOAK=1 go test -count=1 -timeout 0 -v -run 'TestBackup(SenderKilled|OfReplica|Large)|TestGuards' ./appliance/integration
	PETAL_BIN=$(CURDIR)/bin/petal PETAL_SOAK=1 go test -count=1 -timeout 0 -v -run TestProxmox ./appliance/integration
	-packaging/kubelet.sh fetch # if it fails, TestKubelet is skipped
	PETAL_BIN=$(CURDIR)/bin/petal PETAL_SOAK=1 go test -count=1 -timeout 0 -v -run TestKubelet ./appliance/integration
	PETAL_SOAK=1 go test -count=1 -timeout 0 -v -run TestSoak ./appliance/operator
	$(MAKE) sim SIMTIME=$(SOAKTIME)
	PETAL_SOAK=1 go test -count=1 -timeout 0 -v -run 'TestLarge|TestEachStep' ./cluster/explore ./cluster/sim
	PETAL_SOAK=1 go test -count=1 -timeout 0 -run 'TestTree|TestMoveCrash' ./cluster ./cluster/brick
	PETAL_SOAK=1 go test -count=1 -timeout 0 -v -run TestHardDiskFigures ./cluster
	PETAL_SOAK=1 go test -count=1 -run TestFormats ./appliance/image
	PETAL_SOAK=1 go test -count=1 -timeout 0 -v -run TestSeaweedFS ./appliance/backup # needs weed, the server of SeaweedFS
	packaging/bare.sh
	$(MAKE) trial

fuzz: ## run every fuzz test for FUZZTIME=10m each
	@packaging/fuzz.sh $(FUZZTIME)

lint: ## run gofmt, go vet, and staticcheck (tools/go.mod) if it can be built
	@packaging/lint.sh

proto: ## regenerate the code in cluster/meta/metapb (needs protoc: apt install protobuf-compiler)
	@mkdir -p bin && go build -o bin/protoc-gen-go google.golang.org/protobuf/cmd/protoc-gen-go
	PATH=$(CURDIR)/bin:$$PATH protoc --go_out=. --go_opt=paths=source_relative cluster/meta/metapb/meta.proto

clean: ## remove the build output
	rm -rf bin
