# Builds and runs the Rust tests, and reports their times.
# shellcheck shell=bash
export TEST_RECORDS=$LOGS/tests
mkdir -p "$TEST_RECORDS"

# linted COMMAND...: runs clippy as part of the build to avoid a second compilation. Every command that shares
# the build must use this wrapper, or cargo recompiles our crates.
linted() {
  RUSTC_WORKSPACE_WRAPPER=$(rustup which clippy-driver) "$@"
}

# cargo_test ARGUMENT...: `cargo test --workspace`, which starts the test binaries through .ci/test-runner.
cargo_test() {
  local host
  host=$(rustc --print host-tuple | tr 'a-z.-' 'A-Z__')
  linted env "CARGO_TARGET_${host}_RUNNER=$PWD/.ci/test-runner" cargo test --workspace --no-fail-fast "$@"
}

# Builds everything that `cargo test --workspace` builds, and the benchmarks, which clippy also checks.
build_tests() {
  local began=$SECONDS
  linted cargo build --workspace --all-targets --timings || return 1
  echo $((SECONDS - began)) > "$TEST_RECORDS/build-seconds"
}

has_test_build() {
  [ -e "$TEST_RECORDS/build-seconds" ]
}

# Prints the time of the test build, of each test binary and of the twenty slowest tests.
print_test_times() {
  has_test_build || return 0
  echo "== the test build (target/cargo-timings/cargo-timing.html has each crate)"
  printf '%8.1f s\n' "$(cat "$TEST_RECORDS/build-seconds")"
  compgen -G "$TEST_RECORDS/*.time" > /dev/null || return 0
  echo "== test binaries: elapsed time, CPU time, package, target"
  awk '{printf "%8.1f s %8.1f s  %s %s\n", $1, $2 + $3, $4, $5}' "$TEST_RECORDS"/*.time | sort -rn
  echo "== the twenty slowest tests"
  awk '/^test .* <[0-9.]+s>$/ {
    target = FILENAME; sub(/.*\//, "", target); sub(/-[^-]*$/, "", target)
    printf "%8.1f s  %s %s\n", substr($NF, 2), target, $2
  }' "$TEST_RECORDS"/*.output | sort -rn | awk 'NR <= 20'
}
