name: Install the tools
description: Installs the programs that .ci/run and .ci/full need, in a Debian container that has Rust.

runs:
  using: composite
  steps:
    - name: Install the system packages
      shell: bash
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        apt-get update
        apt-get install --yes --no-install-recommends e2fsprogs iproute2 kcat maven openjdk-17-jdk-headless python3-dev python3-venv
    - uses: actions/setup-go@v5
      with:
        go-version-file: tests/interop/go/go.mod
        cache: false
    - uses: actions/setup-node@v4
      with:
        node-version: 20
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
