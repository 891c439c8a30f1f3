# Checks the dependencies against the RustSec database. A new advisory needs no change of ours, so this is no part of
# the gate.
name: Advisories

on:
  schedule:
    - cron: "43 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - name: Check the advisories
        shell: bash
        run: |
          . .ci/tools.sh
          install_tool cargo-deny
          "$TOOLS/bin/cargo-deny" --locked check advisories
