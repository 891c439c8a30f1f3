# Runs every part and shard of .ci/full on one commit, as parallel jobs.
name: Full

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}

defaults:
  run:
    shell: bash

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: List the parts
        id: list
        run: .ci/full --list | python3 -c 'import json, sys; print("parts=" + json.dumps(sys.stdin.read().split()))' >> "$GITHUB_OUTPUT"

  check:
    name: ${{ matrix.part }}
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    # The tests install Debian packages and create network namespaces and loop devices, so they need root.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /dev:/dev
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    env:
      PART: ${{ matrix.part }}
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/tools
      - name: Run the part
        run: .ci/full "$PART"
      - name: Check that the part has skipped no step
        run: .ci/full --status "$PART"
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          # The name of a shard has a colon, which the name of an artifact cannot have.
          name: logs-${{ strategy.job-index }}
          path: target/ci-logs
