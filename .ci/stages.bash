# The stages of .ci/run. docs/contributing/testing.md says what each one shows.
# shellcheck shell=bash
# shellcheck disable=SC2034 # .ci/run reads the variables

# Stages begin in this order, so the long ones come first.
default_stages=(lint long race machines quick manual cluster compatibility libraries)
other_stages=(simulation agent nights ansible second-day mutants systemd store faults conformance kubernetes databases frameworks runtimes browser race-rest newest-grpc release)

# The directories whose long tests a stage runs. The stage long has all others, and so each new package.
declare -A directories=(
  [agent]='locksmith/internal/agent'
  [machines]='e2e/machines'
  [manual]='e2e/manual e2e/messages e2e/operations e2e/programs'
  [cluster]='e2e/membership e2e/recovery e2e/secret e2e/status'
  [compatibility]='e2e/packages e2e/upgrade'
  [libraries]='e2e/languages'
  [store]='coordd kvcore e2e/abuse e2e/api e2e/authz e2e/bench e2e/maintenance e2e/mixes'
  [faults]='e2e/degraded e2e/disks e2e/faults e2e/prove'
  [conformance]='e2e/clients e2e/conformance e2e/keysv2'
  [kubernetes]='e2e/kubernetes e2e/migration recipes/examples/adapters'
  [databases]='e2e/databases recipes/examples/account'
  [frameworks]='e2e/frameworks'
  [browser]='e2e/browser'
)

# What a stage needs: Debian's packages, conda:NAME of install_conda, and make:TARGET.
programs='make:build make:peers'
booting='make:build make:nfpm systemd systemd-container dbus iproute2 e2fsprogs mount'
guests='cron curl dnf dnf-plugins-core iputils-arping needrestart nginx prometheus-alertmanager rpm'
libraries='make:recipes/node/node_modules flit python3-pip'
host_tools='dbus needrestart prometheus prometheus-alertmanager systemd'
declare -A needs=(
  [lint]='conda:golangci-lint conda:buf make:recipes/node/node_modules'
  [machines]="$booting $guests conda:kubernetes"
  [nights]="$booting $guests openssh-server"
  [quick]='make:build'
  [long]="$programs $host_tools curl iproute2 jq mount"
  [agent]="$programs $host_tools curl iproute2 jq mount"
  [race]='make:peers gcc libc6-dev prometheus systemd'
  [manual]="$programs $libraries $host_tools curl haproxy iproute2 jq libnginx-mod-stream mount nginx openssl sqlite3
    conda:kubernetes patroni postgresql python3-etcd python3-etcd3"
  [cluster]="$programs make:released iproute2 mount patroni postgresql python3-etcd"
  [compatibility]="$programs make:released make:nfpm etcd-server lintian rpm sqlite3 systemd"
  [libraries]="$programs $libraries make:released curl jq sqlite3 python3-eventlet python3-gevent python3-gunicorn python3-pytest python3-uvicorn"
  [ansible]="$booting ansible-core ansible-lint gpg gpg-agent needrestart openssh-client openssh-server prometheus python3-apt"
  [second-day]="$booting $guests make:released conda:seaweedfs awscli gpg gpg-agent rclone unattended-upgrades
    debian-archive-keyring mmdebstrap"
  [simulation]=''
  [mutants]='make:peers'
  [systemd]="$booting debian-archive-keyring mmdebstrap nginx"
  [store]="$programs make:released curl iproute2 jq openssl strace"
  [faults]="$programs make:disks e2fsprogs iproute2 mount strace"
  [conformance]="$programs make:clients etcd-server"
  [kubernetes]="$programs $booting $host_tools $libraries make:released conda:kubernetes conda:kubernetes-node openssl
    busybox-static containerd containernetworking-plugins iptables podman runc"
  [databases]='make:build make:released make:recipes/node/node_modules make:e2e/databases/node_modules conda:mysql curl mariadb-client-core
    mariadb-server-core galera-4 pgbouncer postgresql redis-server sqlite3
    alembic python3-aiomysql python3-asyncpg python3-django python3-mysqldb python3-psycopg python3-psycopg2 python3-pymysql python3-sqlalchemy'
  [frameworks]="make:build $libraries make:e2e/frameworks/node_modules redis-server
    python3-celery python3-django python3-fastapi python3-gunicorn python3-pytest python3-redis python3-uvicorn"
  [runtimes]="make:build $libraries conda:oldest-runtimes conda:newest-runtimes"
  [browser]='make:build make:e2e/browser/node_modules chromium strace'
  [race-rest]="make:peers $host_tools gcc libc6-dev mount strace"
  [newest-grpc]=''
  [release]="$libraries locales podman rpm runc unzip zip"
)

# The packages of the stage race: locks and slots.
race_pattern='^\./(recipes|locksmith/slots)$'
# The tests of booted machines that take many minutes.
second_day_tests='SecondDay|TestServiceWithParts|TestFloatingAddress'
# Those of them that are about lock-timer@ and lock-leader@.
unit_tests='SecondDay.*(Job|Timer|LateStarts|UnitSettings|Outage|Hazards)|TestServiceWithParts|TestFloatingAddress'
# Those of them that are about repeated nights and the units that install packages.
update_tests='SecondDay.*(Night|SecurityUpdates|UpgradeUnit)'
# The tutorial, package updates and whole nights: by time, half of the other tests of booted machines.
night_tests='^Test(Guide|PatchNight|BrokenDaemon|AllWaysMeet|WorstNight|Apt|DNF)'
# The one whose machines boot from a tree with Debian's own daemons.
server_test=TestSecondDayOfOrdinaryServers

# tested_packages TAGS prints the packages of the main module that have tests.
tested_packages() {
  go list -e -tags "$1" -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./... | sed "s|^$(go list -m)|.|"
}

# stage_of PACKAGE prints the stage that runs the long tests of a package or a module.
stage_of() {
  local stage directory
  for stage in "${!directories[@]}"; do
    for directory in ${directories[$stage]}; do
      if [[ $1/ == "./$directory/"* ]]; then
        echo "$stage"
        return
      fi
    done
  done
  echo long
}

packages_of() {
  local package
  for package in $(tested_packages long) $(make --silent modules); do
    if [ "$(stage_of "$package")" = "$1" ]; then echo "$package"; fi
  done
}

# test_packages TARGET [VARIABLE=VALUE...] tests the packages of its input. The programs are built, and other stages use them.
test_packages() {
  make --assume-old=test-programs --assume-old=peers "$@" JOBS="$(nproc)" PACKAGES="$(xargs)"
}

run_stage() {
  case $1 in
    lint)
      GOGC=400 nice -n 19 make --keep-going lint docs \
        BUF="$PWD/bin/buf/bin/buf" GOLANGCI_LINT="$PWD/bin/golangci-lint/bin/golangci-lint"
      ;;
    quick) # These settings save CPU time. The long tests run on the disk, and with the default garbage collector.
      TMPDIR=/dev/shm GOGC=400 .ci/as-contributor make test JOBS="$(nproc)"
      ;;
    race) tested_packages race | grep -E "$race_pattern" | test_packages race ;;
    race-rest) tested_packages race | grep -vE "$race_pattern" | test_packages race ;;
    simulation) # Each tree gets seeds of its own. The same tree gets the same ones, so a failure repeats.
      nice -n 19 make sim SEEDS=100 SEED=$((16#$(git rev-parse 'HEAD^{tree}' | cut -c1-8)))
      ;;
    mutants) # The first command takes seconds, and names each mutant that no longer fits the code.
      go test -timeout 5m -tags mutants -run TestEveryMutantFits ./e2e/mutants &&
        make --assume-old=peers mutants
      ;;
    runtimes)
      local age code=0
      for age in oldest newest; do
        echo ./e2e/languages | E2E_RUNTIMES="$PWD/bin/$age-runtimes/bin" test_packages test-long RUN='^TestLibraries$/own_tests' || code=1
      done
      return $code
      ;;
    newest-grpc) .ci/newest-grpc ;;
    systemd) make --keep-going --assume-old=build test-systemd ;;
    release) GOFLAGS='' PGO=auto make --keep-going vet-darwin test-release ;;
    machines) packages_of machines | test_packages test-long SKIP="$night_tests|$second_day_tests|TestAnsible" ;;
    nights) packages_of machines | test_packages test-long RUN="$night_tests" SKIP="$second_day_tests" ;;
    ansible) # Each test gets the whole time limit of a package.
      env --chdir=deploy/ansible ansible-lint --offline site.yml &&
        packages_of machines | test_packages test-long RUN=TestAnsibleSetup &&
        packages_of machines | test_packages test-long RUN=TestAnsibleNights &&
        packages_of machines | test_packages test-long RUN=TestAnsible SKIP='TestAnsible(Setup|Nights)'
      ;;
    second-day) # Each part gets the whole time limit of a package.
      packages_of machines | test_packages test-long RUN="$second_day_tests" SKIP="$unit_tests|$update_tests|$server_test" &&
        packages_of machines | test_packages test-long RUN="$update_tests" &&
        packages_of machines | test_packages test-long RUN="$unit_tests" &&
        make bin/_debian/server-bookworm &&
        packages_of machines | test_packages test-long RUN=$server_test
      ;;
    *) packages_of "$1" | test_packages test-long ;;
  esac
}
