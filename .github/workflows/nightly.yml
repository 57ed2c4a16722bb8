# Checks whose result can change without a commit: docs/internals/workflows.md.
name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  simulator:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-python@v6
        with: { python-version-file: .python-version }
      - run: .ci/prepare
      - run: testing/sim/fresh-seeds

  fuzzers:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - run: testing/fuzz/run
      - if: failure()
        uses: actions/upload-artifact@v7
        with: { name: failing-inputs, path: testing/fuzz/artifacts }

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: mamba-org/setup-micromamba@v3
        with: { init-shell: none }
      - uses: actions/setup-python@v6
        with: { python-version-file: .python-version }
      - run: .ci/prepare
      - run: deploy/check advisories
