# Sourced by `run`: the Rust client's examples under faults, and its detection of truncations. The parts have clusters
# of their own. `cargo test --workspace` builds the examples.

rust_client_scenarios() {
  local scenario
  for scenario in "$@"; do
    TIDELOG_BIN=$TIDELOG_BIN LINK_WORK=$WORK/rust-$scenario LINK_PORT=$((FIRST_PORT + 900)) \
      CLIENT_SUITE=$CLIENT_SUITE CLIENT_EXAMPLES=${CLIENT_EXAMPLES:-$REPO/target/debug/examples} PYTHONPATH=$HERE/link:$HERE/registry \
      program "rust-$scenario" "$PYTHON" "$HERE/rust_client/run.py" "$scenario"
  done
}
