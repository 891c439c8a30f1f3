# Builds and runs the Rust tests, and reports their times.
# shellcheck shell=bash

# The settings of .ci/test-runner. Its records decide which tests are skipped, so no other run may share them.
TEST_RECORDS=$(mktemp -d "$LOGS/tests.XXXXXX")
export TEST_RECORDS
unset TEST_PACKAGES TEST_PATTERN
# The state of the test build: empty before it was tried, and then `passed` or `failed`.
TEST_BUILD='' TEST_BUILD_SECONDS=''

# linted COMMAND...: runs clippy as part of the build to avoid a second compilation. Every command that shares
# the build must use this wrapper, or cargo recompiles our crates. A script that sets SHARES_BUILD uses the build of a
# plain `cargo test --workspace` instead.
linted() {
  if [ -n "${SHARES_BUILD:-}" ]; then "$@"; else RUSTC_WORKSPACE_WRAPPER=$(rustup which clippy-driver) "$@"; fi
}

# on_all_targets SUBCOMMAND OPTION...: Cargo's `--all-targets` leaves out the slow cluster tests.
on_all_targets() {
  cargo "$@" --workspace --all-targets && cargo "$@" --workspace --test cluster
}

test_build() {
  if [ -n "${SHARES_BUILD:-}" ]; then cargo test --workspace --no-run --timings; else linted on_all_targets build --timings; fi
}

# cargo_test ARGUMENT...: `cargo test --workspace`, which starts the test binaries through .ci/test-runner.
cargo_test() {
  linted cargo test --workspace --no-fail-fast --config "target.'cfg(all())'.runner = ['$PWD/.ci/test-runner']" "$@"
}

# select_tests PATTERN ARGUMENT...: the tests of the test build that match, as .ci/select-tests describes.
select_tests() {
  linted .ci/select-tests "$1" --workspace "${@:2}"
}

# built_step NAME COMMAND...: a step that needs the test build. The first one makes it. If that fails, all are skipped,
# so that the compiler's errors are reported once.
built_step() {
  if [ -z "$TEST_BUILD" ]; then
    local began=$SECONDS failed=$FAILED
    step "the test build" test_build
    TEST_BUILD_SECONDS=$((SECONDS - began))
    if [ "$FAILED" = "$failed" ]; then TEST_BUILD=passed; else TEST_BUILD=failed; fi
  fi
  if [ "$TEST_BUILD" = passed ]; then step "$@"; else skip "$1" "the test build failed"; fi
}

# Prints the time of the test build, of each test binary and of the twenty slowest tests.
print_test_times() {
  [ "$TEST_BUILD" = passed ] || return 0
  echo "== the test build (target/cargo-timings/ has each crate)"
  printf '%8.1f s\n' "$TEST_BUILD_SECONDS"
  compgen -G "$TEST_RECORDS/*.time" > /dev/null || return 0
  echo "== test binaries: elapsed time, CPU time, package, target"
  awk '/^[0-9]/ {printf "%8.1f s %8.1f s  %s %s\n", $1, $2 + $3, $4, $5}' "$TEST_RECORDS"/*.time | sort -rn
  echo "== the twenty slowest tests"
  awk '/^test .* <[0-9.]+s>$/ {
    target = FILENAME; sub(/.*\//, "", target); sub(/-[^-]*$/, "", target)
    printf "%8.1f s  %s %s\n", substr($NF, 2), target, $2
  }' "$TEST_RECORDS"/*.output | sort -rn | awk 'NR <= 20'
}
