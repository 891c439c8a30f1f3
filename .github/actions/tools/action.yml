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
        apt-get install --yes --no-install-recommends e2fsprogs iproute2 kcat maven
    - uses: actions/setup-java@v6
      with:
        distribution: temurin
        java-version: 25
    - uses: actions/setup-python@v7
      with:
        python-version-file: .python-version
    - uses: actions/setup-go@v7
      with:
        go-version-file: tests/interop/go/go.mod
        cache: false
    - uses: actions/setup-node@v7
      with:
        node-version: 26
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
