# Run `make` without arguments to list the targets.

SHELL       := /bin/bash
export CGO_ENABLED := 0
# The linker drops the debug information, so the compiler need not make it.
export GOFLAGS     := -mod=readonly -trimpath -gcflags=all=-dwarf=false

# The version and the time of its commit, which becomes the timestamp of all packaged files.
VERSION     := $(shell packaging/version.sh)
export SOURCE_DATE_EPOCH := $(lastword $(VERSION))
VERSION     := $(firstword $(VERSION))
LDFLAGS     := -s -w -X petal/appliance.Version=$(VERSION)
DESTDIR     ?=
PREFIX      ?= /usr/local
SOAKTIME    ?= 1h
BENCHTIME   ?= 10s
NODES       ?= 1
ONLY        ?=
SIMFIRST    ?= 0
SIMTIME     ?= 3m
UNCACHED    ?= 0
# With fewer collections and page faults, the compiler and the tests need less CPU time.
RUN          = echo 'starting the runner'; GOGC=400 GODEBUG=madvdontneed=0 PETAL_BIN='$(CURDIR)/bin/petal' \
	go run ./tools/test -only '$(value ONLY)' -strict=$(STRICT) -uncached=$(UNCACHED)

.PHONY: help build csi install deb rpm demo test ci long soak fuzz trial deps sim bench lint proto clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: bin/petal ## build the static binary bin/petal

# go build decides what is up to date.
.PHONY: bin/petal
bin/petal:
	@go build -ldflags '$(LDFLAGS)' -o $@ ./appliance/cmd/petal

csi: ## build the static binary bin/petal-csi, the driver for Kubernetes
	@go -C appliance/csi build -ldflags '-s -w -X main.version=$(VERSION)' -o $(CURDIR)/bin/petal-csi ./cmd/petal-csi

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

demo: build ## run four nodes with a mirrored disk at iscsi://127.0.0.1:3260/iqn.2026-11.petal:demo/0
	@bin/petal demo

test ci: STRICT ?= 0
test: ## run vet and the quick tests (ONLY=PATTERN selects tests; UNCACHED=1 repeats those that have passed)
	@$(RUN) test

ci: ## run what CI adds to make test: lint, the race detector, the tests of past losses and of real hosts
	@$(RUN) ci

long soak fuzz trial deps: STRICT ?= 1
long: ## run all tests in full but the slowest; a second run continues the first (STRICT=0 tolerates missing tools)
	@$(RUN) long

soak: $(if $(value ONLY),,long) ## after make long, run the slowest tests, and then the searches, the fuzzers and the mutations for SOAKTIME=1h in all
	@$(RUN) -soaktime $(SOAKTIME) soak

fuzz: ## run the part of make soak that fuzzes, for SOAKTIME=1h in all
	@$(RUN) -soaktime $(SOAKTIME) -needs Fuzz soak

trial: ## run the part of make long that installs the packages on fresh machines
	@$(RUN) -needs Packages long

deps: ## install the tools of all tests now; the targets above otherwise install those that they need
	@$(RUN) -deps long

sim: ## simulate whole clusters with fresh seeds for SIMTIME=3m, or replay one with SEED=n
ifdef SEED
	go test -count=1 -timeout 0 -v ./cluster/sim -run 'TestSeed$$' -args -seed $(SEED) $(if $(TRACE),-trace $(abspath $(TRACE)))
else
	go test -count=1 -timeout 0 -v ./cluster/sim -run TestFreshSeeds -args -simtime $(SIMTIME) -first $(SIMFIRST)
endif

bench: build ## compare petal with tgtd and gotgt (BENCHTIME=10s per job; NODES=4 for a cluster; ONLY=WORD selects pairs; BEFORE=BINARY for an earlier petal)
	go run ./appliance/benchtab -petal bin/petal -time $(BENCHTIME) -nodes $(NODES) $(if $(ONLY),-only '$(ONLY)') $(if $(BEFORE),-before '$(BEFORE)')

lint: ## run gofmt, go vet and staticcheck
	@tools/test/lint.sh

proto: ## regenerate the code in cluster/meta/metapb (needs protoc: apt install protobuf-compiler)
	@mkdir -p bin && go build -o bin/protoc-gen-go google.golang.org/protobuf/cmd/protoc-gen-go
	PATH=$(CURDIR)/bin:$$PATH protoc --go_out=. --go_opt=paths=source_relative cluster/meta/metapb/meta.proto

clean: ## remove the build output
	rm -rf bin
