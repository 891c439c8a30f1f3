# The release checks that compile the workspace in other configurations, or run its Rust tests.
# shellcheck shell=bash

part_features() {
  step "the binary without front ends" cargo clippy --no-default-features -- -D warnings
}

# Runs the README's commands with a `tidelog` that has neither /proc nor more open files than macOS gives it.
readme_without_proc() {
  local wrapper=$PWD/target/without-proc/tidelog
  mkdir -p "${wrapper%/*}"
  cat > "$wrapper" << 'END'
#!/bin/sh
ulimit -Sn 256
exec unshare --map-root-user --mount sh -c 'mount -t tmpfs none /proc && exec "$0" "$@"' "$PORTABLE_BINARY" "$@"
END
  chmod +x "$wrapper" && PORTABLE_BINARY=$1 readme --binary "$wrapper"
}

# Shares the dependencies of the test build.
part_portable() {
  local failed=$FAILED binary=${CARGO_TARGET_DIR:-$PWD/target}/debug/tidelog
  step "the portable build" linted on_all_targets build --features tidelog/portable
  [ "$FAILED" = "$failed" ] || return 0
  step "the default tests, with the portable build" cargo_test --features tidelog/portable
  step "the README's commands, with the portable build" readme --binary "$binary"
  if unshare --map-root-user --mount true 2> /dev/null; then
    step "the README's commands, without /proc and with 256 open files" readme_without_proc "$binary"
  else
    skip "the README's commands, without /proc" "this machine cannot create namespaces"
  fi
}

part_macos() {
  step "the binary and the tests type-check for macOS" .ci/macos check
  step "the binary links for macOS" .ci/macos link
}

# part_cluster SHARD: the tests whose reason to be ignored ends with "run by .ci/full SHARD".
part_cluster() {
  local name="the ignored tests of the shard $1" tests=(select_tests "run by .ci/full $1$" --test cluster)
  case $1 in
    slow) step "$name" "${tests[@]}" --test decode --test protobuf ;;
    large-group | client-limits)
      release_build
      TIDELOG_BIN=$TIDELOG step "$name" "${tests[@]}" -- --nocapture
      ;;
    erasures)
      step "$name" "${tests[@]}"
      local kind
      for kind in segments journal objects cache retained; do
        step "an erasure that skips the $kind is caught" catches_skipped_copy "$kind" "${tests[@]}"
      done
      ;;
    *) step "$name" "${tests[@]}" ;;
  esac
}

# catches_skipped_copy KIND COMMAND...: with the defect, the workload must find erased bytes in a file.
catches_skipped_copy() {
  local log=$LOGS/erase-skips-$1.txt
  ! TIDELOG_DEFECT=erase-skips-$1 "${@:2}" > "$log" 2>&1 && grep -m 1 'erased record [0-9]* is in' "$log"
}

part_upgrades() {
  step "rolling upgrades from older releases" linted upgrades "9 10" "run by .ci/full upgrades$" --test cluster
}

# Shares the dependencies of the release build.
part_model() {
  step "model checker of the Raft core" env RAFT_MODEL_SCALE=100 \
    .ci/select-tests ^raft::model --release --target-dir "$README_TARGET" -p tidelog-replication --lib
}

part_mutants() {
  step "faults injected into the Raft core" tests/mutants/run.py
  count_checks
}

# Uses the test build, to avoid a second optimized build of the whole broker.
part_simulation() {
  SIMULATION_SEEDS=20 step "the first 20 seeds of simulated clusters, and the tests of the simulation itself" \
    select_tests '^seeds_|'"run by .ci/full simulation$" --test simulation
}

# The Protobuf judge runs an example program.
judge_protobuf() {
  cargo build --workspace --all-targets && tests/schemas/protoc-judge "$1"
}

part_schemas() {
  step "Avro's Java library judges random schemas" linted tests/schemas/avro-judge 5000
  step "protoc judges random schemas" linted judge_protobuf 300
}

# with_s3 COMMAND...: runs the command beside SeaweedFS.
with_s3() {
  install_seaweedfs && system_packages curl && linted tests/with-s3 "$@"
}

part_s3() {
  if ! command -v weed micromamba > /dev/null; then
    skip "tiered storage on SeaweedFS" "neither weed nor micromamba is installed"
    return
  fi
  step "the S3 store on SeaweedFS" with_s3 .ci/select-tests "run by .ci/full s3$" --workspace --lib
  step "tiered storage on SeaweedFS" with_s3 .ci/select-tests ^tiering:: --workspace --test cluster
}

# with_azure COMMAND...: runs the command beside Azurite.
with_azure() {
  export PATH=$PATH:$TOOLS/azurite/node_modules/.bin
  command -v azurite-blob > /dev/null ||
    npm install --silent --ignore-scripts --no-audit --no-fund --no-update-notifier --prefix "$TOOLS/azurite" azurite@3.37 || return 1
  linted tests/with-azure "$@"
}

part_azure() {
  step "the Azure store on Azurite" with_azure .ci/select-tests "run by .ci/full azure$" --workspace --lib
  step "tiered storage on Azurite" with_azure .ci/select-tests ^tiering:: --workspace --test cluster
}

part_gcs() {
  step "tiered storage on a simulation of Google Cloud Storage" \
    linted tests/with-gcs .ci/select-tests ^tiering:: --workspace --test cluster
}
