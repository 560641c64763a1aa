# What .ci/run does on one machine, over the versions that are supported.
#
# Go: go.mod requires 1.26. "stable" is the newest release; "oldstable", the one before it,
# is tested as soon as it is 1.26 or newer. Until then the module can't be built with it, and
# its jobs say so in their summary instead of passing for tests.
#
# GOTOOLCHAIN=local: a job tests the Go that it names, and doesn't fetch another one.
name: ci

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1" # new releases of Go and PostgreSQL

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    name: Go ${{ matrix.go }}, PostgreSQL ${{ matrix.postgres }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        go: [stable, oldstable]
        postgres: ["15", "16", "17", "18"]
    env:
      GOTOOLCHAIN: local
      REBASE_PG_BIN: /usr/lib/postgresql/${{ matrix.postgres }}/bin
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # ./check builds the nested modules with an earlier commit
      - uses: actions/setup-go@v5
        with:
          go-version: ${{ matrix.go }}
          cache-dependency-path: "**/go.sum"
      - name: Is this Go new enough?
        id: go
        run: |
          needed=$(awk '$1 == "go" { print $2 }' go.mod)
          have=$(cd / && go env GOVERSION) # outside of the module, which an older Go refuses
          have=${have#go}
          if [[ $(printf '%s\n' "$needed" "$have" | sort -V | head -n 1) == "$needed" ]]; then
            echo "ok=true" >>"$GITHUB_OUTPUT"
          else
            echo "ok=false" >>"$GITHUB_OUTPUT"
            echo "Go $have is older than $needed, which go.mod requires: **nothing was tested**." >>"$GITHUB_STEP_SUMMARY"
          fi
      - name: PostgreSQL ${{ matrix.postgres }}, not started
        if: steps.go.outputs.ok == 'true'
        run: |
          sudo mkdir -p /etc/postgresql-common/createcluster.d
          echo 'create_main_cluster = false' | sudo tee /etc/postgresql-common/createcluster.d/no-main.conf
          sudo apt-get -qq update
          sudo apt-get -qq -y install --no-install-recommends postgresql-common pgbouncer
          sudo /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y
          sudo apt-get -qq -y install --no-install-recommends postgresql-${{ matrix.postgres }}
          sudo systemctl stop pgbouncer || true
      - name: promtool, without starting Prometheus
        if: steps.go.outputs.ok == 'true'
        run: |
          sudo systemctl mask prometheus.service
          sudo apt-get -qq -y install --no-install-recommends prometheus
          promtool --version
      - name: .ci/run
        if: steps.go.outputs.ok == 'true'
        run: .ci/run
      - name: Keep the output of a run that failed
        if: failure() || cancelled()
        uses: actions/upload-artifact@v4
        with:
          name: output-go-${{ matrix.go }}-postgres-${{ matrix.postgres }}-attempt-${{ github.run_attempt }}
          path: .ci/output/
          include-hidden-files: true
          if-no-files-found: ignore
          retention-days: 90

  # The anchor relies on how Citus chooses a two-phase commit, so each new version in the compose file must pass these tests.
  citus:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    env:
      GOTOOLCHAIN: local
      REBASE_TEST_CITUS_URL: postgres://postgres@127.0.0.1:5440/postgres
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: stable
      - run: docker compose -f examples/cluster/compose.yaml up --wait
      - run: go test -race -v -run '^TestCitus$' ./cluster
      - run: go run ./examples/cluster -citus "$REBASE_TEST_CITUS_URL"

  # api/*.txt shows in a review what the exported API gains and loses. What a change breaks, apidiff
  # tells in the summary. Before 1.0 that is no failure; the entry in CHANGELOG is what is asked for.
  api:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    env:
      GOTOOLCHAIN: local
      APIDIFF: golang.org/x/exp/cmd/apidiff@v0.0.0-20261113113407-e3970619a1a4
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the base of the pull request, and tags, which say whether 1.0 is out
      - uses: actions/setup-go@v5
        with:
          go-version: stable
      - name: Compare with the base
        run: |
          git worktree add ../base "origin/$GITHUB_BASE_REF"
          for package in . ./cluster ./webhook ./rebasetest; do
            baseline=$(mktemp)
            if ! (cd ../base && go run "$APIDIFF" -w "$baseline" "$package"); then
              echo "### $package: new" >>"$GITHUB_STEP_SUMMARY"
              continue
            fi
            echo "### $package" >>"$GITHUB_STEP_SUMMARY"
            go run "$APIDIFF" "$baseline" "$package" | tee -a "$GITHUB_STEP_SUMMARY"
            if [[ -n $(go run "$APIDIFF" -incompatible "$baseline" "$package") ]] &&
              git describe --tags --match 'v[1-9]*' >/dev/null 2>&1; then
              echo "::error::incompatible changes of $package"
              failed=1
            fi
          done
          exit "${failed:-0}"
