# What .ci/run does on one machine, over the versions that are supported.
# This workflow has not run yet. SECURITY.md names the versions with which the tests have run.
#
# GOTOOLCHAIN=local: a job tests the Go that it names, and doesn't fetch another one.
name: ci

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1" # new releases of Go and PostgreSQL, with ./check long

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }} # a push must not cancel the weekly run
  cancel-in-progress: true

jobs:
  # gofmt, staticcheck and go fix need the release of Go that go.mod names.
  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      GOTOOLCHAIN: local
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # ./check builds the nested modules with an earlier commit
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache-dependency-path: "**/go.sum"
      - run: ./check lint

  test:
    name: PostgreSQL ${{ matrix.postgres }}
    runs-on: ubuntu-24.04
    # On two cores, .ci/run takes 35 to 80 minutes, and the long form several hours. A job may take at most six hours.
    timeout-minutes: ${{ github.event_name == 'schedule' && 355 || 90 }}
    strategy:
      fail-fast: false
      matrix:
        postgres: ["15", "16", "17", "18", "19"]
    env:
      GOTOOLCHAIN: local
      REBASE_LINTED: "1" # by the job lint
      REBASE_PG_BIN: /usr/lib/postgresql/${{ matrix.postgres }}/bin
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the tests build earlier releases
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache-dependency-path: "**/go.sum"
      - uses: actions/setup-node@v6
        with:
          node-version: 26 # for the peers in bench/node
      - name: PostgreSQL ${{ matrix.postgres }}, not started
        run: |
          sudo mkdir -p /etc/postgresql-common/createcluster.d
          echo 'create_main_cluster = false' | sudo tee /etc/postgresql-common/createcluster.d/no-main.conf
          sudo apt-get -qq update
          sudo apt-get -qq -y install --no-install-recommends postgresql-common pgbouncer
          sudo /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y
          sudo apt-get -qq -y install --no-install-recommends postgresql-${{ matrix.postgres }}
          sudo systemctl stop pgbouncer || true
      - name: promtool and redis-server, not started
        run: |
          sudo systemctl mask prometheus.service redis-server.service
          sudo apt-get -qq -y install --no-install-recommends prometheus redis-server
          promtool --version
      # Ubuntu forbids user namespaces to programs without an AppArmor profile, such as the runner's Chromium.
      - name: Allow Chromium's sandbox
        run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - name: .ci/run
        run: .ci/run ${{ github.event_name == 'schedule' && 'long' || '' }}
      - name: Keep the output of a run that failed
        if: failure() || cancelled()
        uses: actions/upload-artifact@v6
        with:
          name: output-postgres-${{ matrix.postgres }}-attempt-${{ github.run_attempt }}
          path: .ci/output/
          include-hidden-files: true
          if-no-files-found: ignore
          retention-days: 90

  # The anchor relies on how Citus chooses a two-phase commit, so each new version in the compose file must pass these tests.
  # No other job uses Citus's image.
  citus:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      GOTOOLCHAIN: local
      REBASE_TEST_CITUS_URL: postgres://postgres@127.0.0.1:5440/postgres
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-go@v6
        with:
          go-version: stable
      - run: docker compose -f examples/cluster/compose.yaml up --wait
      - run: go test -race -v -run '^TestCitus$' ./cluster
      - run: go run ./examples/cluster -citus "$REBASE_TEST_CITUS_URL"

  # The README's two commands on other systems. The private servers of the tests use the binaries that the first step installs.
  macos:
    runs-on: macos-15
    timeout-minutes: 30
    env:
      GOTOOLCHAIN: local
    steps:
      - run: brew install postgresql@18
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the tests read earlier releases from git
      - uses: actions/setup-go@v6
        with:
          go-version: stable
      - run: go run ./examples/quickstart
      - run: go test ./...

  arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 30
    env:
      GOTOOLCHAIN: local
    steps:
      - run: sudo apt-get -qq update && sudo apt-get -qq -y install --no-install-recommends postgresql
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the tests read earlier releases from git
      - uses: actions/setup-go@v6
        with:
          go-version: stable
      - run: go run ./examples/quickstart
      - run: go test ./...

  # Windows has no private servers, so all packages share the runner's own, one after the other.
  windows:
    runs-on: windows-2025
    timeout-minutes: 45
    env:
      GOTOOLCHAIN: local
      REBASE_TEST_DATABASE_URL: postgres://postgres:root@127.0.0.1:5432/postgres
    steps:
      - run: Get-Service postgresql* | Set-Service -StartupType Manual -Status Running
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the tests read earlier releases from git
      - uses: actions/setup-go@v6
        with:
          go-version: stable
      - run: go run ./examples/quickstart
        env:
          DATABASE_URL: ${{ env.REBASE_TEST_DATABASE_URL }}
      - run: go test -p 1 ./...
