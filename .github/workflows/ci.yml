# Runs the parts of .ci/run as parallel jobs. For a tag, it then builds the packages and drafts a release.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # A release does not wait for this job, because the macOS build is only for development.
  macos:
    runs-on: macos-15
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Add the tests' second loopback address
        run: sudo ifconfig lo0 alias 127.0.0.2
      - name: Run the tests
        run: |
          ulimit -Sn 10240
          cargo test --workspace --no-fail-fast

  check:
    name: ${{ matrix.parts }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests install Debian packages and create network namespaces and loop devices, so they need root.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --volume /dev:/dev
    strategy:
      fail-fast: false
      matrix:
        # tests/ci/test_workflow.py checks that these are all the parts of .ci/run.
        parts:
          - format python mutants examples selection deny scripts
          - clippy unit documents layers tests
          - slow
          - readme packages console
          - clients
          - compare differential
          - faults
          - upgrade
          - release
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade test builds an earlier release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/tools
      - name: Run the checks
        shell: bash
        env:
          PARTS: ${{ matrix.parts }}
        run: |
          read -ra parts <<< "$PARTS"
          .ci/run "${parts[@]}"
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ strategy.job-index }}
          path: target/ci-logs

  packages:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check that the tag names the version
        run: test "v$(cargo pkgid --package tidelog | sed 's/.*[@#]//')" = "$GITHUB_REF_NAME"
      - name: Build the packages
        run: |
          rustup component add llvm-tools
          deploy/package
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --generate-notes target/package/*
