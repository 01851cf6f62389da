# A target needs only Go and make, unless it says otherwise.
.DEFAULT_GOAL := help
.PHONY: help build peers disks clients libraries nfpm modules released play demo test test-long test-programs test-systemd repeat race mutants sim sim-night crash-states fuzz lint lint-libraries lint-scripts vet-darwin docs vuln gen reference released-links prove-locks faults soak bench bench-programs pgo bench-growth bench-headline bench-manual bench-locks bench-pauses bench-sessions bench-fanout bench-sustained overload install install-coordd install-locksmith deb rpm image release test-release clean

GO       ?= go
FUZZTIME ?= 20s
TOOL     := $(GO) tool -modfile='$(CURDIR)/.ci/tools/go.mod'
# The profile of make pgo is for the program: tests and tools would compile everything once more for it.
# With the programs' other settings, they all share what is compiled once, also between checkouts.
export GOFLAGS     := -pgo=off -trimpath $(GOFLAGS)
export CGO_ENABLED := 0
BINARIES := coordd coordctl locksmithd locksmithctl
# The release that --version shows. Without one it shows the commit.
VERSION  :=
# Where make build puts the programs, and where make install takes them from.
BIN      := bin
# PGO=off builds coordd without the profile of make pgo. That compiles sooner, and the program is slower.
PGO      ?= auto
# The other modules: tests and examples with dependencies that coordd does not have. e2e/peers has no code of ours.
MODULES   = $(filter-out e2e/peers,$(patsubst %/go.mod,%,$(shell find $(SOURCE) -name node_modules -prune -o -name go.mod -print)))
SOURCE   := cmd coordd e2e kvcore locksmith proto recipes

help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## /{printf "  make %-17s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build: ## four static binaries in bin/
	CGO_ENABLED=0 $(GO) build -pgo=$(PGO) -trimpath -buildvcs=$(if $(VERSION),false,auto) \
		-ldflags '-s -w $(VERSION:%=-X github.com/coordd/coordd/cmd/internal/build.release=%)' -o $(BIN)/ $(BINARIES:%=./cmd/%)

peers: ## the real etcd, etcdctl and etcdutl that tests and benchmarks compare with, in e2e/peers/bin/
	cd e2e/peers && $(GO) build -o bin/etcd go.etcd.io/etcd/server/v3
	cd e2e/peers && $(GO) build -o bin/ go.etcd.io/etcd/etcdctl/v3 go.etcd.io/etcd/etcdutl/v3

disks: ## the disk that forgets, on which tests run members: bin/forgetfs (they need root on Linux)
	cd coordd/internal/storage/disk/forgetfs && $(GO) build -o '$(CURDIR)/bin/forgetfs' .

clients: recipes/node/node_modules e2e/browser/node_modules ## the clients in other languages and the proxies that tests run, and axe-core, from npm and Debian (the first time as root)
	cd e2e/clients/node && npm ci --ignore-scripts --loglevel=error
	e2e/clients/packages.sh

libraries: recipes/node/node_modules ## the Python wheel and the npm package in bin/libraries/ (needs flit and npm)
	deploy/libraries.sh $(or $(VERSION),v0.0.0) bin/libraries

recipes/node/node_modules e2e/browser/node_modules e2e/clients/node/node_modules e2e/databases/node_modules e2e/frameworks/node_modules: %/node_modules: %/package-lock.json
	cd $* && npm ci --include=dev --ignore-scripts --prefer-offline --loglevel=error
	touch $@

# Compiles the tool that builds packages, so that no test waits for it.
nfpm:
	$(GO) -C .ci/nfpm tool -n nfpm >/dev/null

modules:
	@echo $(MODULES:%=./%)

# The last release.
RELEASED ?= e50cfaa0

released: bin/released/$(RELEASED) ## the programs and the Go API of the last release, with which tests compare (needs the git history)

bin/released/$(RELEASED):
	@git cat-file -e $(RELEASED) || { echo 'This target needs a git clone with its history. In a shallow clone, run: git fetch --unshallow'; exit 1; }
	rm -rf bin/released && mkdir -p bin/released/source
	git archive $(RELEASED) | tar x -C bin/released/source
	cd bin/released/source && $(GO) build -buildvcs=false -o .. $(BINARIES:%=./cmd/%)
	cd bin/released/source && $(TOOL) apidiff -m -w ../api github.com/coordd/coordd
	rm -r bin/released/source
	touch $@

play: ## a cluster to play with, and a page that explains it, until Ctrl-C; MEMBERS=1, 3, 5 or 7
	@echo 'Compiling. The first time, this takes minutes.'
	@$(MAKE) --no-print-directory build
	@bin/coordctl play $(MEMBERS:%=--members %)

demo: ## workers under a fenced lock, and then a fleet that reboots in turn while the store replaces a killed member; about two minutes, after compiling (PAUSE=1 waits for a look at the console)
	@echo 'Compiling. The first time, this takes minutes.'
	@$(MAKE) --no-print-directory build
	$(GO) run ./e2e/demo $(if $(PAUSE),-pause)

# Each test says itself which of these targets runs it: see docs/contributing/testing.md. PACKAGES=./recipes and RUN=regexp choose some,
# and SKIP=regexp leaves some out.
PACKAGES := ./...
RUN      :=
SKIP     :=
# Tests often wait for disks and processes, so more packages run at a time than there are CPUs.
JOBS     := $(shell expr $$(getconf _NPROCESSORS_ONLN) + 2)
# make lint has the checks of go vet. Tests that run make must not get our flags.
TEST_FLAGS = -vet=off -p $(JOBS) -run '$(subst ','\'',$(value RUN))' -skip '$(value SKIP)'
TEST       = MAKEFLAGS= $(GO) test -count=1 $(TEST_FLAGS)
# Only make test reuses results, and not in CI. CACHE=off runs every test again.
CACHE     := $(if $(CI),off,on)
QUICK_on   = MAKEFLAGS= .ci/cached-test $(GO) '$(PACKAGES)' $(TEST_FLAGS) -short
QUICK_off  = $(TEST) -short $(PACKAGES)
# Builds the programs into a directory. Without the profile, they share their compiled packages with the tests.
programs  = $(GO) build -buildvcs=false -ldflags '-s -w' $(2) -o $(1)/ ./cmd/...

test: ## the tests of each change: all packages, and each main use with real processes; CACHE=off repeats those whose inputs are unchanged
	@echo 'Compiling. The first time, this takes minutes.'
	@$(call programs,bin/test)
	@echo 'Testing. Each package prints a line when it is done.'
	@TEST_BIN='$(CURDIR)/bin/test' .ci/summarize --short env $(QUICK_$(CACHE))

test-programs: released build peers disks ## all programs that make test-long runs and that Go can build (needs the git history)

# go test does not look into other modules, so PACKAGES is split.
chosen-modules  = $(filter $(subst /...,/%,$(PACKAGES)) $(subst /...,,$(PACKAGES)),$(MODULES:%=./%))
chosen-packages = $(filter-out $(MODULES:%=./%),$(PACKAGES))

test-long: test-programs ## all tests in full, also on etcd, the last release and booted machines; more than an hour (needs what .ci/run all installs, and root)
	@TEST_BIN='$(CURDIR)/bin' .ci/summarize .ci/each-module '$(chosen-packages)' '$(chosen-modules)' env $(TEST) -timeout 45m -tags long

# The other tests of e2e/machines need programs that the trees lack, or show nothing new about a unit.
UNIT_TESTS := BackupUnit|EndsOfUnits|Guide|AllWaysMeet|Inhibitor|LogindRefuses|RestartLocks|RestartOutlastsReexecs|ServiceAndTimerRunOnce|ServiceWithParts|Gates|SecondDayOfUnitSettings|SecondDayOfLateStarts|AptUpgradeUnit|VariablesAsSystemdReadsThem|Warning

test-systemd: test-systemd-bullseye test-systemd-trixie ## the tests of the units on systemd 247 and 257, of Debian 11 and 13 (needs mmdebstrap, systemd-nspawn and root)

test-systemd-%: RUN := ^Test($(UNIT_TESTS))$$
test-systemd-%: build bin/_debian/%
	@echo 'Machines boot Debian $*.'
	@E2E_SYSTEM='$(CURDIR)/bin/_debian/$*' TEST_BIN='$(CURDIR)/bin' .ci/summarize env $(TEST) -timeout 45m -tags long ./e2e/machines

# Go does not look for packages in a directory whose name begins with an underscore.
.PRECIOUS: bin/_debian/%
bin/_debian/%:
	e2e/machines/debian-tree.sh $* $@

.PRECIOUS: bin/_debian/server-%
bin/_debian/server-%:
	e2e/machines/server-tree.sh $* $@

vet-darwin:
	GOOS=darwin $(GO) vet ./cmd/coordctl/...

test-release: ## builds a release twice, compares the two, and runs its programs and image; ten minutes or more (needs git, podman, runc, rpm, zip, make clients and root)
	$(TEST) -timeout 60m -tags release ./e2e/release

# With the detector in its cipher, bcrypt takes so long that logins time out on a busy machine.
RACE_FLAGS := -race -gcflags=golang.org/x/crypto/blowfish=-race=false

race: peers ## the tests without a build tag, and the programs that they start, under the race detector (needs a C compiler)
	CGO_ENABLED=1 $(call programs,bin/race,$(RACE_FLAGS))
	@TEST_BIN='$(CURDIR)/bin/race' .ci/summarize env CGO_ENABLED=1 $(TEST) -timeout 30m $(RACE_FLAGS) $(PACKAGES)

TARGET := test
TIMES  := 10

repeat: ## looks for failures by chance: runs TARGET=test TIMES=10 times beside two busy loops; PACKAGES=./recipes and RUN=regexp choose tests
	@.ci/repeat $(TIMES) $(MAKE) --no-print-directory $(TARGET) CACHE=off

mutants: peers ## known defects put back one at a time: how many are found, and how soon. MUTANTS=regexp for some, JSON=file
	$(GO) run ./e2e/mutants -run '$(MUTANTS)' $(JSON:%=-json %)

sim: ## SEEDS=1000 simulated clusters with faults, from SEED=1 on or with FRESH=1 from one of its own; SEED alone is that one
	$(GO) test -count=1 -vet=off -timeout 24h ./coordd/internal/sim -run '^TestSim$$' -v -processes 0 -once \
		-seed=$(or $(SEED),1) -seeds=$(or $(SEEDS),$(if $(SEED),1,1000)) $(if $(FRESH),-fresh) $(if $(FAULTS),-faults=$(FAULTS)) $(if $(LENGTH),-length=$(LENGTH))

sim-night: ## simulated clusters from fresh seeds, for HOURS=8; what fails is made smaller
	$(GO) test -count=1 -timeout 0 ./coordd/internal/sim -run '^TestSim$$' -v -processes 0 -once -fresh -minimize -seeds=100000000 -for=$(or $(HOURS),8)h

CRASH_STATES ?= 50000
CRASH_SEED   ?= 1

crash-states: ## CRASH_STATES crash states of real system calls, and every damage to each byte of log, store, backup and delta; some minutes (needs strace)
	$(GO) test -count=1 -v -timeout 2h ./coordd/internal/storage -run '^TestCrashStates$$' -crash-states $(CRASH_STATES) -crash-seed $(CRASH_SEED)
	$(GO) test -count=1 -v -timeout 2h ./kvcore -run '^TestEveryByte' -every-damage
	$(GO) test -count=1 -v -timeout 2h ./coordd/internal/storage/wal -run '^TestEveryByte' -every-damage
	$(GO) test -count=1 -v -timeout 2h ./coordd/internal/storage/restore -run '^TestEveryByte' -every-damage

fuzz: ## every fuzz target for FUZZTIME each, 20 s unless it is set
	@grep -roE --include='*_test.go' '^func Fuzz[A-Za-z0-9]+' $(SOURCE) | sed -E 's|(.*)/[^/]*_test.go:func (.*)|./\1 \2|' | \
	while read -r package target; do \
		echo "$$target in $$package"; \
		$(GO) test -tags long -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 1s $$package || exit 1; \
	done

# Compiling these two takes minutes. BUF=path and GOLANGCI_LINT=path use builds of the same versions instead.
BUF           ?= $(TOOL) buf
GOLANGCI_LINT ?= $(GO) tool -modfile='$(CURDIR)/.ci/golangci-lint/go.mod' golangci-lint
# Its cache has absolute paths. Findings from another checkout would match no exclusion of .golangci.yml.
export GOLANGCI_LINT_CACHE := $(CURDIR)/bin/lint-cache
# In this module, staticcheck and govet would also analyze all of the client of Kubernetes, for minutes.
ADAPTERS := recipes/examples/adapters

lint: lint-libraries lint-scripts ## golangci-lint, buf lint, whether messages are still those of the last release, and the linters of libraries and scripts (needs the git history)
	@$(GOLANGCI_LINT) fmt --diff $$(git ls-files '*.go')
	for module in . $(filter-out $(ADAPTERS),$(MODULES)); do (cd $$module && $(GOLANGCI_LINT) run) || exit 1; done
	cd $(ADAPTERS) && $(GOLANGCI_LINT) run --disable staticcheck,govet
	cd proto && $(BUF) lint
	git archive $(RELEASED):proto | (cd proto && $(BUF) breaking --against '-#format=tar')

# PYTHON_TOOLS=directory uses mypy and ruff of the same versions from there, instead of conda-forge's.
PYTHON_TOOLS ?= bin/python-tools/bin

bin/python-tools/bin:
	micromamba create -qy -p '$(CURDIR)/bin/python-tools' --override-channels -c conda-forge python=3.11 mypy=2.3.0 ruff=0.16.9

lint-libraries: recipes/node/node_modules | $(PYTHON_TOOLS) ## mypy, ruff, tsc and Biome (needs npm and micromamba)
	$(PYTHON_TOOLS)/ruff format --no-cache --diff recipes/python/coordd recipes/python/tests
	$(PYTHON_TOOLS)/ruff check --no-cache recipes/python
	$(PYTHON_TOOLS)/mypy --config-file recipes/python/pyproject.toml --cache-dir bin/mypy-cache recipes/python
	cd recipes/node && node_modules/.bin/tsc --noEmit && node_modules/.bin/biome ci --error-on-warnings

# SHELLCHECK=path uses another build of the same version.
SHELLCHECK ?= bin/shellcheck/bin/shellcheck

bin/shellcheck/bin/shellcheck:
	micromamba create -qy -p '$(CURDIR)/bin/shellcheck' --override-channels -c conda-forge shellcheck=0.11.0

bin/actionlint/bin/actionlint:
	micromamba create -qy -p '$(CURDIR)/bin/actionlint' --override-channels -c conda-forge actionlint=1.7.12

lint-scripts: recipes/node/node_modules | $(SHELLCHECK) bin/actionlint/bin/actionlint ## ShellCheck for new shell scripts; actionlint for the workflows; Biome and tsc for new JavaScript of the console (needs the git history, npm and micromamba)
	.ci/lint-scripts $(SHELLCHECK)
	bin/actionlint/bin/actionlint -shellcheck $(SHELLCHECK)

# SITE_TOOLS=directory uses another installation of the same versions: bin/mkdocs and node_modules/iframe-worker.
SITE_TOOLS ?= bin/site-tools

bin/site-tools/bin/mkdocs:
	micromamba create -qy -p '$(CURDIR)/bin/site-tools' --override-channels -c conda-forge python=3.11 mkdocs=1.6.1 mkdocs-material=9.7.6

bin/site-tools/node_modules/iframe-worker: | bin/site-tools/bin/mkdocs
	npm install --prefix bin/site-tools --no-save --ignore-scripts --prefer-offline --loglevel=error iframe-worker@1.0.4

docs: | $(SITE_TOOLS)/node_modules/iframe-worker ## the manual as a site with a search, which works offline: bin/site/index.html (needs micromamba and npm)
	rm -rf bin/site-source
	deploy/manual.sh bin/site-source
	install -D -m 644 $(SITE_TOOLS)/node_modules/iframe-worker/shim/index.js bin/site-source/assets/iframe-worker.js
	install -m 644 deploy/site/style.css bin/site-source/assets
	NO_MKDOCS_2_WARNING=1 $(SITE_TOOLS)/bin/mkdocs build --config-file deploy/site/mkdocs.yml

vuln: ## known vulnerabilities in the code that coordd calls, by govulncheck (needs the network)
	$(GO) tool -modfile=.ci/govulncheck/go.mod govulncheck ./...

gen: ## Go code from proto/, and from the .proto file of an example
	cd proto && $(BUF) generate
	cd recipes/examples/account && $(BUF) generate

# One package at a time: several of them write to the same page.
reference: ## the generated parts of docs/reference/, from the code; make test fails while one is out of date
	TEST_REWRITE=1 $(GO) test -count=1 -vet=off -p 1 -run '^TestReference' \
		$$(grep -rl --include='*_test.go' '^func TestReference' $(SOURCE) | sed 's|^|./|; s|/[^/]*$$||' | sort -u)

released-links: ## lists the pages that the last release names, which must stay (needs the git history)
	git grep -hoE 'docs/[a-z/-]+\.md(#[a-z0-9_-]+)?' $(RELEASED) -- cmd coordd deploy locksmith proto recipes 'docs/*.yaml' ':!*_test.go' ':!proto/*.md' | \
		LC_ALL=C sort -u -o e2e/source/testdata/released-links.txt

prove-locks: build ## experiments with locks, each without a protection and with it; half a minute
	$(GO) run ./e2e/prove

faults: build disks ## every fault on clusters of 1, 3 and 5 real members, under load; about 12 minutes (needs root)
	$(GO) run ./e2e/faults -matrix

HOURS ?= 1
soak: build disks ## faults drawn by one seed after the other, for HOURS (needs root)
	$(GO) run ./e2e/faults -hours $(HOURS)

bench-programs: build peers bin/released/$(RELEASED) recipes/node/node_modules e2e/clients/node/node_modules ## what the benchmarks run (needs the git history and npm)
	cd recipes/node && node_modules/.bin/tsc --outDir '$(CURDIR)/bin/node'

bench: bench-programs ## coordd and etcd side by side, each row against its target, with a page: bin/bench.html; about an hour. ETCD=path for another etcd (needs the git history, npm and Python)
	$(GO) run ./e2e/bench -json bin/bench.json -html bin/bench.html -markdown bin/bench.md -chart bin/bench.svg

pgo: build ## the profile by which the compiler makes coordd faster: cmd/coordd/default.pgo; three minutes (needs Python)
	$(GO) run ./e2e/bench -run '^(headline: (64|handovers, 16 )|production|recipes: Python, a lone lock$$|capacity: (put|get), 300|put, 1,000 clients$$|keys|transaction)' -pgo cmd/coordd/default.pgo

bench-growth: build peers ## what operations cost as keys, waiters, history and users become more: bin/growth.html
	$(GO) run ./e2e/bench -growth -json bin/growth.json -html bin/growth.html

bench-headline: build peers ## WithLock on coordd and etcd's Mutex on etcd, with three members, TLS and users; about 5 minutes
	$(GO) run ./e2e/bench -run '^headline' -duration 3s -pairs 5

bench-manual: bench-programs ## the figures and the chart of docs/explanation/performance.md; about 15 minutes (needs root)
	$(GO) run ./e2e/bench -duration 3s -pairs 5 -chart docs/images/performance.svg \
		-run '^(headline: (64|a lone|handovers, 16)|recipes: Go, (election, 64|queue, 1 |barrier, 1 )|lock: (Python|Node|command), alone|production: (put|get)|memory: production|failover: no writes)'
	$(GO) run ./e2e/bench -pauses -pairs 3 -run '^pause: (Go in both layouts|Python|Node), (a follower|the leader) loses'

bench-locks: build peers ## locks on coordd and on etcd, side by side, against what is claimed of them; about 7 minutes
	$(GO) run ./e2e/bench -locks -duration 5s

bench-pauses: bench-programs ## how long a lock is without a holder, and how soon a standby takes over, when members lose power or freeze, in each language; about 17 minutes (needs root)
	$(GO) run ./e2e/bench -pauses

bench-sessions: bench-programs ## many sessions on coordd and on etcd: renewals, faults, expiry and the cost of each library; about 30 minutes
	$(GO) run ./e2e/bench -sessions

bench-fanout: build peers ## many connections and watches, with observers and with etcd's gRPC proxies: bin/fanout.html; SHRINK=10 for a quick run
	$(GO) run ./e2e/bench -fanout -pairs 1 -duration 5s -shrink $(or $(SHRINK),1) -json bin/fanout.json -html bin/fanout.html

bench-sustained: build ## locks on new names at full speed, on default settings, with a backup and restarts: do memory and the file level off? MINUTES=30 (needs Python)
	$(GO) run ./e2e/bench -coordd $(BIN)/coordd -sustained $(or $(MINUTES),30)m

overload: ## ten times what a member can do, and appliers that stall for 30 s: what comes back, and when; four minutes
	$(GO) run ./e2e/bench -overload -check
	$(GO) run ./e2e/bench -overload -check -members 3

# Where things go. DESTDIR is a directory to put all of it into, for packages.
DESTDIR ?=
PREFIX  ?= /usr/local
# polkit reads rules below /usr/local only since version 124.
POLKIT  ?= $(if $(filter /usr,$(PREFIX)),/usr/share,/etc)/polkit-1/rules.d

# The programs write their own man pages and completions. If those in BIN are for another machine, these do it.
NATIVE  := $(BIN)

to      := $(DESTDIR)$(PREFIX)
systemd := $(to)/lib/systemd
# The programs' directory is named in the units.
place = install -d $(dir $(2)) && sed 's|/usr/bin/|$(PREFIX)/bin/|; s|/usr/lib/locksmith/|$(PREFIX)/lib/locksmith/|; s|/usr/lib/coordd/|$(PREFIX)/lib/coordd/|' $(1) > $(2) && chmod 644 $(2)
# What an operator has changed is not written over.
keep  = test -e $(2) || install -D -m $(3) $(1) $(2)
# The program itself writes its man pages, and its completions for bash, zsh and fish.
describe = umask 022 && \
	install -d $(to)/share/man/man1 $(to)/share/bash-completion/completions $(to)/share/zsh/site-functions $(to)/share/fish/vendor_completions.d && \
	$(NATIVE)/$(1) __man $(to)/share/man/man1 && \
	$(NATIVE)/$(1) completion bash > $(to)/share/bash-completion/completions/$(1) && \
	$(NATIVE)/$(1) completion zsh > $(to)/share/zsh/site-functions/_$(1) && \
	$(NATIVE)/$(1) completion fish > $(to)/share/fish/vendor_completions.d/$(1).fish
manual = deploy/manual.sh $(to)/share/doc/$(1)

install: install-coordd install-locksmith ## the programs of make build with units, users, completions, man pages and manual, below DESTDIR and PREFIX (/usr/local)

install-coordd:
	install -D -m 755 -t $(to)/bin $(BIN)/coordd $(BIN)/coordctl
	$(call place,deploy/systemd/coordd.service,$(systemd)/system/coordd.service)
	$(call place,deploy/systemd/coordd-backup.service,$(systemd)/system/coordd-backup.service)
	$(call place,deploy/systemd/coordd-upload.service,$(systemd)/system/coordd-upload.service)
	$(call place,deploy/systemd/coordd-upload,$(to)/lib/coordd/upload) && chmod 755 $(to)/lib/coordd/upload
	install -D -m 644 -t $(systemd)/system deploy/systemd/coordd.socket deploy/systemd/coordd-upload.timer
	install -D -m 644 -t $(systemd)/system-preset deploy/systemd/90-coordd.preset
	install -D -m 644 deploy/systemd/coordd-sysusers.conf $(to)/lib/sysusers.d/coordd.conf
	install -D -m 644 deploy/systemd/coordd-tmpfiles.conf $(to)/lib/tmpfiles.d/coordd.conf
	$(call manual,coordd)
	install -D -m 644 -t $(to)/share/doc/coordd/examples deploy/coordd.yaml
	$(call keep,deploy/systemd/coordd.env,$(DESTDIR)/etc/coordd/coordd.env,640)
	$(call keep,deploy/needrestart.conf,$(DESTDIR)/etc/needrestart/conf.d/coordd.conf,644)
	$(call keep,deploy/systemd/backup.env,$(DESTDIR)/etc/coordd/backup.env,640)
	$(call describe,coordd)
	$(call describe,coordctl)

install-locksmith:
	install -D -m 755 -t $(to)/bin $(BIN)/locksmithd $(BIN)/locksmithctl
	$(call place,deploy/systemd/locksmithd.service,$(systemd)/system/locksmithd.service)
	$(call place,deploy/systemd/lock-restart@.service,$(systemd)/system/lock-restart@.service)
	$(call place,deploy/systemd/lock-leader@.service,$(systemd)/system/lock-leader@.service)
	$(call place,deploy/systemd/lock-timer@.service,$(systemd)/system/lock-timer@.service)
	$(call place,deploy/systemd/lock-run@.target,$(systemd)/system/lock-run@.target)
	$(call place,deploy/systemd/lock-guard@.service,$(systemd)/system/lock-guard@.service)
	$(call place,deploy/systemd/lock-wait@.service,$(systemd)/system/lock-wait@.service)
	$(call place,deploy/systemd/locksmith-update@.service,$(systemd)/system/locksmith-update@.service)
	$(call place,deploy/systemd/locksmith-apt-upgrade.service,$(systemd)/system/locksmith-apt-upgrade.service)
	$(call place,deploy/systemd/locksmith-dnf-upgrade.service,$(systemd)/system/locksmith-dnf-upgrade.service)
	$(call place,deploy/systemd/locksmith-prepare@.service,$(systemd)/system/locksmith-prepare@.service)
	$(call place,deploy/systemd/locksmith-night@.service,$(systemd)/system/locksmith-night@.service)
	$(call place,deploy/systemd/locksmith-night@.timer,$(systemd)/system/locksmith-night@.timer)
	$(call place,deploy/systemd/locksmith-upgrade,$(to)/lib/locksmith/upgrade) && chmod 755 $(to)/lib/locksmith/upgrade
	install -D -m 755 -t $(systemd)/system-generators deploy/systemd/locksmith-generator
	$(call keep,deploy/needrestart-locksmith.conf,$(DESTDIR)/etc/needrestart/conf.d/locksmith.conf,644)
	$(call place,deploy/systemd/50-start-slot.conf,$(to)/share/doc/locksmith/examples/50-start-slot.conf)
	install -D -m 644 -t $(systemd)/system-preset deploy/systemd/90-locksmith.preset
	install -D -m 644 deploy/systemd/locksmith-sysusers.conf $(to)/lib/sysusers.d/locksmith.conf
	install -D -m 644 deploy/systemd/locksmith-tmpfiles.conf $(to)/lib/tmpfiles.d/locksmith.conf
	install -D -m 644 -t $(DESTDIR)$(POLKIT) deploy/systemd/50-locksmith.rules
	$(call manual,locksmith)
	install -D -m 644 -t $(to)/share/doc/locksmith/examples $(wildcard deploy/systemd/locksmithd-*.conf) deploy/systemd/floating-address.service deploy/locksmith-rbac.yaml
	$(call keep,deploy/systemd/locksmith.env,$(DESTDIR)/etc/locksmith/locksmith.env,640)
	$(call keep,deploy/systemd/locksmithd.yaml,$(DESTDIR)/etc/locksmith/locksmithd.yaml,644)
	$(call describe,locksmithd)
	$(call describe,locksmithctl)

deb: build ## Debian packages coordd and locksmith in bin/, for the architecture of this machine
	BIN=$(BIN) VERSION=$(VERSION) deploy/packages/build.sh bin deb

rpm: build ## the same as RPM packages
	BIN=$(BIN) VERSION=$(VERSION) deploy/packages/build.sh bin rpm

image: ## the container image coordd:VERSION and coordd:latest; GOARCH=arm64 for other machines (needs podman, buildah or docker; ENGINE= chooses)
	GOOS=linux $(MAKE) --no-print-directory build BIN=bin/image BINARIES='coordd coordctl'
	deploy/image.sh bin/image $(or $(VERSION),devel)

release: ## archives, packages, images and libraries of the last commit in bin/release/, for VERSION=v1.0.0 (needs podman, zip, flit and npm)
	@deploy/release.sh '$(VERSION)' bin/release

clean: ## removes what build and peers made
	rm -rf bin e2e/peers/bin e2e/browser/node_modules e2e/clients/node/node_modules e2e/databases/node_modules e2e/frameworks/node_modules recipes/node/node_modules
