name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - id: list
        env:
          STAGES: ${{ (github.event_name == 'push' || github.event_name == 'pull_request') && 'default' || 'all' }}
        run: echo "stages=$(.ci/run --list "$STAGES" | jq --raw-input . | jq --slurp --compact-output .)" >>"$GITHUB_OUTPUT"

  stage:
    name: ${{ matrix.stage }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.list.outputs.stages) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # .ci/run needs root and the packages of Debian 12. Tests mount file systems, make network namespaces and start
    # containers, so this container is privileged, and /tmp and /var/lib/containers are not on its overlay file system.
    container:
      image: golang:1.26-bookworm
      options: --privileged --init --shm-size=1g --volume /tmp --volume /var/lib/containers
    env:
      GOTOOLCHAIN: auto
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          fetch-depth: 0 # tests build earlier releases
          persist-credentials: false
      - uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
        with:
          node-version: 20
      - uses: actions/cache@0057852bfaa89a56745cba8c7296529d2fc39830 # v4.3.0
        with:
          path: |
            /go/pkg/mod
            ~/.cache/go-build
            ~/.npm
          key: ${{ matrix.stage }}-${{ hashFiles('**/go.sum', '*/*/package-lock.json', 'Makefile', '.ci/run') }}
          restore-keys: ${{ matrix.stage }}-
      - name: Install micromamba
        run: |
          curl --fail --location --silent --show-error --output /usr/local/bin/micromamba \
            https://github.com/mamba-org/micromamba-releases/releases/download/2.6.0-0/micromamba-linux-64
          chmod 755 /usr/local/bin/micromamba
      - name: Let git trust the runner's directory
        run: chown -R root:root .
      - run: .ci/run "$STAGE"
        env:
          STAGE: ${{ matrix.stage }}

  vuln:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    container: golang:1.26-bookworm
    env:
      GOTOOLCHAIN: auto
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - run: make vuln
