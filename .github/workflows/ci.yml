# Runs the parts of .ci/run as parallel jobs. For a tag, it then builds the packages and images, and drafts a release.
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
      - uses: actions/checkout@v7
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
      image: rust:1.100-bookworm
      options: --privileged --init --volume /dev:/dev
    strategy:
      fail-fast: false
      matrix:
        # tests/ci/test_workflow.py checks that these are all the parts of .ci/run.
        parts:
          - format python mutants examples selection deny scripts
          - clippy unit documents layers tests reuse
          - slow
          - readme packages console
          - clients
          - compare differential
          - faults
          - upgrade
          - release
    steps:
      - uses: actions/checkout@v7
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
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs-${{ strategy.job-index }}
          path: target/ci-logs

  packages:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: check
    # The build runs its binary for the profile and the man pages, so each architecture has its own runner.
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag names the version
        run: test "v$(cargo pkgid --package tidelog | sed 's/.*[@#]//')" = "$GITHUB_REF_NAME"
      - name: Build the packages
        run: |
          rustup component add llvm-tools
          deploy/package
      - name: Build the images from the packages' binary
        run: |
          sudo apt-get update
          sudo apt-get install --yes busybox-static
          mkdir target/unpacked
          tar --extract --file target/package/*-linux.tar.gz --directory target/unpacked --strip-components 1
          deploy/container/collect --dev target/unpacked/tidelog target/image
          build=(docker build --file deploy/container/Dockerfile --build-arg FILES=prebuilt)
          "${build[@]}" --tag "tidelog:${GITHUB_REF_NAME#v}" target/image
          "${build[@]}" --tag "tidelog-dev:${GITHUB_REF_NAME#v}" --target dev target/image
      - name: Start and save the images
        shell: bash
        run: |
          version=${GITHUB_REF_NAME#v}
          for name in tidelog tidelog-dev; do
            docker run --detach --network none --name "$name" "$name:$version"
            docker exec "$name" tidelog health --ready --wait 60
            docker rm --force --volumes "$name"
            docker save "$name:$version" | gzip > "target/package/$name-$version-$(uname -m)-image.tar.gz"
          done
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ matrix.runner }}
          path: target/package/tidelog*
          if-no-files-found: error

  release:
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: packages-*
          merge-multiple: true
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          sha256sum tidelog* > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --generate-notes tidelog* SHA256SUMS
