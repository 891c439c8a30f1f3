# Installs the tools that the checks need.
# shellcheck shell=bash
TOOLS=${CI_TOOLS:-$PWD/target/ci-tools}

# install_tool NAME: the wheels that .ci/NAME.txt pins. The Rust tools come as wheels too, because building cargo-deny
# takes minutes on two cores.
install_tool() {
  [ -x "$TOOLS/bin/pip" ] || python3 -m venv "$TOOLS"
  "$TOOLS/bin/pip" install -q --disable-pip-version-check --no-deps --only-binary :all: --require-hashes -r ".ci/$1.txt"
}

# system_packages NAMES...: installs the Debian packages that are missing.
system_packages() {
  dpkg -s "$@" > /dev/null 2>&1 || { apt-get update -qq && apt-get install -y -qq --no-install-recommends "$@"; }
}
