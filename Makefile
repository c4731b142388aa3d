# Everything a developer needs; "make help" lists it. "make demo" and "make test"
# work on a fresh Debian machine with Go.

GO      ?= go
VERSION ?= $(shell bash scripts/version.sh)
COMMIT  ?= $(shell [ -e .git ] && git rev-parse HEAD 2>/dev/null)
LDFLAGS := -s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT)
PREFIX  ?= /usr/local

# All targets compile with the flags of scripts/goflags.sh, and so share their work.
export CGO_ENABLED ?= 0
export GOFLAGS := $(shell GO=$(GO) && . scripts/goflags.sh 2>/dev/null && echo "$$GOFLAGS")

.PHONY: build clients demo test test-short test-rules test-extended test-long last-release compile compile-race race help test-all test-ci test-times next-shard nightly vulncheck packages fuzz docs chaos chaos-devices chaos-mirror suites suites-redis suites-s3 suites-k8s suites-shares lint bench bench-files generate packages man clean

build:            ## the static binary, bin/atoll
	$(GO) build -trimpath -ldflags '$(LDFLAGS)' -o bin/atoll ./cmd/atoll

clients:          ## the client commands for macOS and Windows, in bin/SYSTEM-ARCH; "lint" checks their types
	for target in darwin-arm64 darwin-amd64 windows-amd64; do \
	  export GOOS=$${target%-*} GOARCH=$${target#*-}; \
	  $(GO) build -trimpath . ./cbd ./mimei || exit; \
	  $(GO) build -trimpath -ldflags '$(LDFLAGS)' -o bin/$$target/ ./cmd/atoll || exit; \
	done

.PHONY: install dist image test-dist

install:          ## bin/atoll with its unit, mount helpers, man pages and completions, into DESTDIR and PREFIX
	@{ [ -n "$$SUDO_USER" ] && [ -x bin/atoll ]; } || $(MAKE) --no-print-directory build  # sudo installs what its user built
	@if [ -n "$$(find go.mod cmd internal web python -type f -newer bin/atoll ! -name '*.pyc' -print -quit)" ]; then \
	  echo 'install: bin/atoll is older than its sources; run "make build" first' >&2; exit 1; fi
	DESTDIR='$(DESTDIR)' PREFIX='$(PREFIX)' bash scripts/install.sh bin/atoll

dist:             ## archives, packages, images, the wheel and checksums, in bin/dist; DIST_TARGETS and DIST_FORMATS select
	@GO=$(GO) VERSION='$(VERSION)' LDFLAGS='$(LDFLAGS)' bash scripts/dist.sh

image: build      ## the container image of bin/atoll, as bin/atoll.oci.tar; IMAGE names it
	@GO=$(GO) VERSION='$(VERSION)' bash scripts/image.sh bin/atoll bin/atoll.oci.tar $(IMAGE)

test-dist:        ## install this machine's part of "dist" on clean Debian hosts, and follow the manual there (needs root)
	@bash scripts/packages.sh iproute2 mmdebstrap python3-venv rpm skopeo umoci
	@$(MAKE) --no-print-directory dist DIST_TARGETS=linux-$$($(GO) env GOHOSTARCH) DIST_FORMATS=
	ATOLL_DIST='$(CURDIR)/bin/dist' $(GO) test -vet=off -count=1 -timeout 1h -v ./e2e/dist

demo: build       ## the main job end to end on real data; needs no root
	bin/atoll demo --script tour --rm

help:             ## this list
	@sed -n 's/^\([a-z0-9-]*\):.*## /\1 /p' Makefile | while read -r target text; do \
	  echo "$$text" | fold -s -w 64 | { while read -r line; do printf '%-15s %s\n' "$$target" "$$line"; target=; done; }; done

packages:         ## all programs that tests use, such as Ceph, QEMU, a kernel and a browser (needs root)
	@bash scripts/packages.sh

test:             ## the main job with real clients, and the cheap tests; 5 minutes once compiled
	@bash scripts/clients.sh
	@GO=$(GO) bash scripts/test.sh quick

test-short:       ## the short tests; installs nothing
	@GO=$(GO) bash scripts/test.sh short

test-rules:       ## the repository's own rules: layers, shards, released interfaces, and the manual's names and references
	@GO=$(GO) bash scripts/test.sh standard ./internal/testing/lint ./cmd/atoll

test-ci: packages last-release ## what CI runs after "test": an upgrade, power cuts, a shard, and slow tests of what has changed (needs root)
	@GO=$(GO) bash scripts/test.sh ci

test-extended: packages last-release ## all that "test" leaves out, without the race detector (needs root)
	@GO=$(GO) bash scripts/test.sh extended

test-all: packages last-release ## every test of every shard, and those of "test" (needs root)
	@GO=$(GO) bash scripts/test.sh all

test-long: last-release ## every test at its full size
	@ATOLL_LONG=1 bash scripts/packages.sh
	@GO=$(GO) bash scripts/test.sh long

test-times: packages last-release ## run the tests that .ci/tests.tsv lacks, or the suite in SUITE, and record their times there
	@GO=$(GO) bash scripts/test.sh -record $(or $(SUITE),new)

next-shard:       ## advance .ci/shard; commit that with the first change after each landing
	@shard=$$(cat .ci/shard) && echo $$((shard % 4 + 1)) | tee .ci/shard

nightly:          ## "test-all" on the disk, then "simulate", "simulate-bugs", "fuzz" and "vulncheck" (needs root)
	@failed=; for target in test-all simulate simulate-bugs fuzz vulncheck; do \
	  CI=true TEST_DISK=1 $(MAKE) --no-print-directory SIM_TIME=$(SIM_TIME) $$target || failed="$$failed $$target"; done; \
	[ -z "$$failed" ] || { echo "nightly: failed:$$failed" >&2; exit 1; }

vulncheck:        ## govulncheck, if its database answers; GOVULNDB names another one
	@GO=$(GO) bash scripts/vulncheck.sh

compile:          # all packages, without their tests
	GOGC=400 $(GO) build ./...

last-release:     # the program of the last release, in the user's cache
	@GO=$(GO) bash scripts/release.sh >/dev/null || [ $$? = 3 ]

compile-race:     # what "race" links
	@GOGC=400 CGO_ENABLED=1 $(GO) list -race -test -export $(or $(RACE),. ./cbd ./cmd/... ./internal/... ./mimei) >/dev/null

race:             ## the short tests under the race detector, of all packages or those in RACE (needs a C compiler)
	@GO=$(GO) bash scripts/test.sh race $(RACE)

fuzz:             ## every fuzz target (or those matching FUZZ) for FUZZ_TIME, default 20s
	@GO=$(GO) bash scripts/fuzz.sh

.PHONY: simulate simulate-bugs

SIM_TIME ?= 10m
# The search runs in every suite that sees this variable, so only "simulate" gets it.
unexport SIM_TIME
simulate:         ## whole servers in virtual time: new seeds for SIM_TIME, or ATOLL_SEED with its trace
	SIM_TIME=$(SIM_TIME) $(GO) test -vet=off -count=1 -timeout 0 -v -run TestSearch ./internal/testing/sim/cluster

simulate-bugs:    ## undo known fixes, all or those matching BUG, and search until the simulation finds each
	SIM_BUGS=1 $(GO) test -vet=off -count=1 -timeout 0 -v -run 'TestFindsKnownBugs/$(BUG)' ./internal/testing/sim/cluster

docs:             ## write the generated pages of the manual again
	$(GO) test -vet=off -run 'TestFormatsDoc|TestReferences' ./internal/testing/lint ./cmd/atoll -rewrite

# ATOLL_SEED=… draws the same faults again; CHAOS_FAULT="kill the owner" begins
# every round with that one, and "A+B" with both;
# CHAOS_DISK=/mnt/x puts the data there and not on
# tmpfs; CHAOS_LOGS=/tmp/x keeps the servers' logs there, of CHAOS_LOG_LEVEL;
# CHAOS_PROGRAM=/path/to/atoll tests that binary instead of this tree;
# CHAOS_MBITS=1000 limits the links, and CHAOS_MODEL=ssd or hdd models the disks;
# CHAOS_ENCRYPTED=1 gives the servers a cluster key.
CHAOS_TIME ?= 1h
chaos: packages   ## break a cluster in network namespaces for CHAOS_TIME (needs root)
	CHAOS_TIME=$(CHAOS_TIME) $(GO) test -count=1 -timeout 0 -v -run TestLong ./e2e/chaos

chaos-devices: packages ## the same for ext4 and XFS on attached volumes and PostgreSQL on a mount, with restarts, kills and moves
	CHAOS_DEVICES=$(CHAOS_TIME) $(GO) test -count=1 -timeout 0 -v -run TestDevices ./e2e/chaos
	CHAOS_DEVICES=$(CHAOS_TIME) $(GO) test -count=1 -timeout 0 -v -run TestMountedPostgres ./e2e/chaos

chaos-mirror: packages ## a mirror between two clusters of three hosts, through cuts, kills and full disks (needs root)
	CHAOS_MIRROR=1 $(GO) test -count=1 -timeout 1h -v -run TestMirrorAcrossHosts ./e2e/chaos

suites: build     ## pjdfstest, xfstests, LTP, PostgreSQL and a build by Go on a mount, from the folder ATOLL_SUITES (needs root)
	@bash scripts/suites.sh

suites-redis:     ## Redis's own tests (Debian's source package or the folder ATOLL_REDIS_SOURCE), and real job queues
	@GO=$(GO) bash scripts/suites-redis.sh

suites-s3: build  ## ceph/s3-tests against Atoll and MinIO, from the folder ATOLL_SUITES; django-storages, s3fs and Docker's registry
	@GO=$(GO) bash scripts/suites-s3.sh

suites-k8s:       ## the chart, the image and the CSI driver in a real Kubernetes of one node (needs root and micromamba)
	@GO=$(GO) bash scripts/suites-k8s.sh

suites-shares:    ## smbtorture and iscsi-test-cu on shares, and an NFS share whose machine is cut off (needs root)
	@bash scripts/packages.sh && bash scripts/packages.sh samba-testsuite libiscsi-bin
	CI=true ATOLL_SHARE_SUITES=1 $(GO) test -vet=off -count=1 -timeout 1h -v -run 'TestCutOffMachine|TestSmbtorture|TestISCSISuite' ./e2e/shares

.PHONY: suites-nfs suites-proxmox

suites-nfs:       ## Linux's NFS client in QEMU: git, SQLite, a failover, and pjdfstest from the folder ATOLL_SUITES (needs root)
	@[ -x "$$ATOLL_SUITES/pjdfstest/pjdfstest" ] || { echo 'suites-nfs: ATOLL_SUITES names no folder with a built pjdfstest/' >&2; exit 1; }
	@bash scripts/packages.sh && bash scripts/packages.sh nfs-common kmod
	CI=true ATOLL_SHARE_SUITES=1 ATOLL_SUITES=$$(realpath "$$ATOLL_SUITES") $(GO) test -vet=off -count=1 -timeout 2h -v -run TestLinux ./e2e/shares

suites-proxmox:   ## the plugin through Proxmox's own storage library, from the folder ATOLL_SUITES, with three servers and QEMU (needs root)
	@GO=$(GO) bash scripts/suites-proxmox.sh

lint:             ## linters and type checkers, on the files added since the first release
	@GOGC=400 GO=$(GO) bash scripts/lint.sh

bench: build      ## speed and memory, with the bare disk in the same run
	@ATOLL_LONG=1 bash scripts/packages.sh
	$(GO) run ./bench

bench-files: build ## the same for a mounted file system (needs root)
	$(GO) run ./bench/files

generate:         ## the API's code (needs protobuf-compiler and libprotobuf-dev)
	$(GO) build -o bin/ google.golang.org/protobuf/cmd/protoc-gen-go connectrpc.com/connect/v2/cmd/protoc-gen-connect-go
	PATH="$(CURDIR)/bin:$$PATH" protoc -I internal/api -I /usr/include \
	  --go_out=. --go_opt=module=github.com/atollstore/atoll \
	  --connect-go_out=. --connect-go_opt=module=github.com/atollstore/atoll internal/api/atoll.proto

man: build        ## the man pages, into bin/man
	bin/atoll man bin/man

clean:            ## remove what was built
	rm -rf bin atoll-demo
