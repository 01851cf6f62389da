# Installs and builds what the stages of .ci/run need.
# shellcheck shell=bash

# install_debian PACKAGE... installs the missing packages, and starts none of their services: tests start their own.
install_debian() (
  missing=()
  for package; do
    if [ "$(dpkg-query -Wf '${db:Status-Status}' "$package" 2>/dev/null)" != installed ]; then missing+=("$package"); fi
  done
  if [ ${#missing[@]} = 0 ]; then exit; fi
  policy=/usr/sbin/policy-rc.d # apt asks it before it starts a service
  if ! test -e $policy; then
    trap 'rm $policy' EXIT
    printf '#!/bin/sh\nexit 101\n' >$policy
    chmod 755 $policy
  fi
  if [[ " ${missing[*]} " == *' postgresql '* ]]; then
    install -d /etc/postgresql-common
    echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf
  fi
  apt-get update -q
  DEBIAN_FRONTEND=noninteractive UCF_FORCE_CONFFOLD=1 apt-get install -qy --no-install-recommends "${missing[@]}"
)

# pinned GO.MOD MODULE prints the version of a tool. conda-forge's build of that version saves compiling it.
pinned() { go list -modfile="$1" -m -f '{{slice .Version 1}}' "$2"; }

# install_conda NAME installs programs of conda-forge in bin/NAME.
install_conda() {
  local packages
  case $1 in
    kubernetes) packages=(kubernetes-server=1.34.3 kubernetes-client=1.34.3 docker-compose=5.5.1) ;;
    kubernetes-node) packages=(kubernetes-node=1.34.3) ;;
    mysql) packages=(mysql-server=9.6.0) ;;
    oldest-runtimes) packages=(python=3.10.22 nodejs=20.20.2) ;;
    newest-runtimes) packages=(python=3.14.8 nodejs=26.10.0) ;;
    seaweedfs) packages=(seaweedfs=4.18) ;;
    golangci-lint) packages=("$1=$(pinned .ci/golangci-lint/go.mod github.com/golangci/golangci-lint/v2)") ;;
    buf) packages=("$1=$(pinned .ci/tools/go.mod github.com/bufbuild/buf)") ;;
  esac
  test -e "bin/$1" || micromamba create -qy -p "$PWD/bin/$1" --override-channels -c conda-forge "${packages[@]}"
}

# prepare STAGE... goes on after a failure, and fails at the end.
prepare() {
  local stage need debian=() conda=() targets=() clients=false code=0
  for stage; do
    # shellcheck disable=SC2154 # .ci/stages.bash sets needs
    for need in ${needs[$stage]}; do
      case $need in
        make:clients) clients=true ;; # it runs apt, which allows one caller at a time
        make:*) targets+=("${need#make:}") ;;
        conda:*) conda+=("${need#conda:}") ;;
        *) debian+=("$need") ;;
      esac
    done
  done
  # Compile while the packages are installed.
  if [ ${#targets[@]} != 0 ]; then make --silent --keep-going "${targets[@]}"; fi &
  local compiling=$!
  install_debian "${debian[@]}" || code=1
  for need in "${conda[@]}"; do install_conda "$need" || code=1; done
  wait $compiling || code=1
  if $clients; then make clients || code=1; fi
  return $code
}
