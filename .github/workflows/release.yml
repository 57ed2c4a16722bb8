# Builds a release's files. For a tag, it also drafts the release: docs/internals/workflows.md.
name: Release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read

jobs:
  tests:
    uses: ./.github/workflows/ci.yml

  packages:
    strategy:
      fail-fast: false
      matrix:
        # Linux builds on Debian 12, since the runner's glibc is newer than the image's.
        include:
          - { runner: ubuntu-24.04, container: "rust:1.100-bookworm" }
          - { runner: ubuntu-24.04-arm, container: "rust:1.100-bookworm" }
          - { runner: macos-15, container: "" }
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.container }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/setup-python@v6
        with: { python-version-file: .python-version }
      - uses: actions/setup-java@v5
        with: { distribution: temurin, java-version: 25 }
      - run: .ci/prepare
      - run: .ci/release packages
      - uses: actions/upload-artifact@v7
        with: { name: "part-packages-${{ matrix.runner }}", path: target/packages/klamm*, if-no-files-found: error }

  image:
    needs: packages
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/download-artifact@v8
        with: { name: "part-packages-${{ matrix.runner }}", path: target/packages }
      - run: .ci/release image
      - uses: actions/upload-artifact@v7
        with: { name: "part-image-${{ matrix.runner }}", path: target/packages/*-image-*, if-no-files-found: error }

  collect:
    needs: [packages, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: mamba-org/setup-micromamba@v3
        with: { init-shell: none }
      - uses: actions/download-artifact@v8
        with: { pattern: part-*, merge-multiple: true, path: target/packages }
      - run: .ci/release collect
      - uses: actions/upload-artifact@v7
        with: { name: release, path: target/packages, if-no-files-found: error }

  # The only job that may write. It builds and installs nothing.
  draft:
    needs: [tests, collect]
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: actions/download-artifact@v8
        with: { name: release, path: target/packages }
      - run: .ci/release draft
        env:
          GH_TOKEN: ${{ github.token }}
