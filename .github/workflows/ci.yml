# Every suite of ./test. Branch protection needs to require only the job "passed": docs/internals/workflows.md.
name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  suite:
    name: ${{ matrix.suite || 'short' }}
    strategy:
      fail-fast: false
      matrix:
        # "" is ./test without an argument. deploy/check reads this line.
        suite: ["", main, sim, types, sql, web, docs, fixtures, cluster, engines, lakes, s3, keycloak, deploy, operator, platforms]
    runs-on: ${{ vars.KLAMM_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 240
    container:
      image: rust:1.100-bookworm
      # The tests create namespaces and mount loop devices. The volume keeps their data off overlayfs.
      options: --init --privileged --volume /dev:/dev --volume /tmp
    env:
      KLAMM_CACHE: /tmp/klamm
      SUITE: ${{ matrix.suite }}
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false, fetch-depth: 0 } # tests read the commits of releases
      - uses: actions/setup-python@v6
        with: { python-version-file: .python-version }
      - uses: actions/setup-java@v5
        with: { distribution: temurin, java-version: 25 }
      - uses: actions/setup-go@v6
        with: { go-version: "1.27", cache: false }
      - uses: actions/setup-node@v6
        with: { node-version: 26 }
      - uses: mamba-org/setup-micromamba@v3
        with: { init-shell: none }
      - run: .ci/prepare
      - run: ./test ${SUITE:+"$SUITE"}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: logs-${{ matrix.suite || 'short' }}
          path: ${{ env.KLAMM_CACHE }}/logs

  passed:
    needs: suite
    # GitHub accepts a required job that was skipped, so this one must run whatever became of the suites.
    if: always()
    runs-on: ubuntu-24.04
    permissions: {}
    steps:
      - run: test "$RESULT" = success
        env:
          RESULT: ${{ needs.suite.result }}
