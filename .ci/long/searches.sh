# The searches. Each part is one round of a fixed size, whose random choices follow from SEED.
# shellcheck shell=bash
DIFFERENTIAL_SUITES=(rabbitmq activemq mosquitto redis sqs pubsub service_bus)

seeded_cases() {
  cargo test --workspace --no-fail-fast --lib --test decode > "$LOGS/seeded-cases.txt" 2>&1 || { cat "$LOGS/seeded-cases.txt"; return 1; }
}

part_properties() {
  local -x PROPTEST_RNG_SEED=$SEED
  step "property tests" linted seeded_cases
  PROPTEST_CASES=1000 step "more cases of the group coordinators" select_tests '^group::.*tests::random::' --lib
}

part_simulation-seeds() {
  SIMULATION_SEED=$SEED SIMULATION_SEEDS=20 step "20 seeds of simulated clusters" select_tests ^seeds_ --test simulation
}

# fuzz SECONDS: runs each target for SECONDS, one per processor at a time.
fuzz() (
  install_tool cargo-fuzz || return 1
  # The sanitizer is an unstable option of the compiler. The toolchain is pinned.
  export PATH=$TOOLS/bin:$PATH RUSTC_BOOTSTRAP=1 LOGS SEED
  export -f fuzz_target
  cargo fuzz build --fuzz-dir tests/fuzz || return 1
  cargo fuzz list --fuzz-dir tests/fuzz | xargs -r -n 1 -P "$(nproc)" bash -c 'fuzz_target "$@"' fuzz "$1"
)

# fuzz_target SECONDS TARGET: the fuzzer's output goes to a file. A seed does not reproduce a crash once the corpus has
# grown, so the fuzzer also starts from the inputs that have failed before.
fuzz_target() {
  local log=$LOGS/fuzz-$2.txt inputs=("tests/fuzz/corpus/$2" "tests/fuzz/artifacts/$2")
  mkdir -p "${inputs[@]}"
  if ! cargo fuzz run --fuzz-dir tests/fuzz "$2" "${inputs[@]}" -- \
    -seed="$SEED" -max_total_time="$1" -rss_limit_mb=2048 -print_final_stats=1 > "$log" 2>&1; then
    printf 'FAIL %s: see %s\n%s\n' "$2" "$log" \
      "$(grep -E -A 1 'panicked at|^SUMMARY|Test unit written' "$log"; tail -n 40 "$log")"
    return 1
  fi
  echo "$2: $(grep -oE 'Done [0-9]+ runs in [0-9]+ second' "$log")s"
}

part_fuzz() {
  step "fuzz targets, 30 s each" fuzz 30
}

part_differential() {
  local suite seeds=$SEED-$((SEED + 99))
  release_build
  step "the installation of libfaketime" system_packages libfaketime
  step "100 seeds of teams that share a cluster" teams --seeds "$seeds"
  count_checks
  step "100 seeds of previews and explanations" plans --seeds "$seeds"
  count_checks
  for suite in "${DIFFERENTIAL_SUITES[@]}"; do
    step "100 scripts of the differential suite $suite" differential "$suite" --seeds "$seeds"
    count_checks
  done
}

observed() {
  system_packages kcat && TIDELOG_BIN=$TIDELOG tests/interop/link/observed/run --first "$SEED" --seeds 100
}

part_observed() {
  release_build
  step "100 scripts, observed on a standby and after a restore" observed
  count_checks
}

part_faults() {
  local JEPSEN_SEED=$SEED
  if has_namespaces; then
    release_build
    step "every workload under faults, 10 minutes" linted faults 10 --workload all
    # The run above leaves the clocks alone because of SQS.
    step "wrong clocks" linted faults 2 --faults clock,kill,pause,partition
    step "older copies of a data directory" linted faults 2 --faults older-copy,kill,pause,partition
    # Only this version verifies and confirms batches. A delayed EndTxn can end its next transaction, so nothing delays one.
    TRANSACTION_VERSION=1 step "transactions of version 1" linted faults 2 --workload txn,transfers --faults kill
    step "tiered storage under kills and store faults" linted faults 2 --tiered --faults kill,store-down,store-loss
    step "replication through a failing store" linted faults 2 --tiered --relayed \
      --faults kill,pause,partition,maintenance,store-down,store-loss
    step "two linked clusters under faults" target/debug/tidelog-jepsen link --minutes 2 --seed "$SEED" --binary "$TIDELOG"
    step "MQTT under faults" linted faults 2 --workload mqtt --faults kill,pause,partition
    # Long enough for the brokers' timeouts. TCP then takes as long again to retransmit.
    step "AMQP under long faults" linted faults 2 --workload amqp --faults kill,pause,partition --stretch 4
  else
    skip "partition failures" "this machine cannot create network namespaces (root, iproute2 and setpriv are needed)"
  fi
}

# jepsen COMMAND [OPTION...]
jepsen() {
  build_jepsen && target/debug/tidelog-jepsen "$@" --seed "$SEED" --binary "$TIDELOG"
}

# Every case runs at least once in this time.
storage_faults() {
  system_packages libfuse3-dev && jepsen storage --minutes 15
}

part_storage-faults() {
  if has_namespaces && [ -c /dev/fuse ]; then
    release_build
    step "disks that fail, rot or fill" linted storage_faults
  else
    skip "disks that fail, rot or fill" "this machine cannot create network namespaces, or has no FUSE"
  fi
}

# Each fault has one case.
liveness() {
  system_packages libfuse3-dev && jepsen liveness
}

part_liveness() {
  if has_namespaces && [ -c /dev/net/tun ] && [ -c /dev/fuse ]; then
    release_build
    step "progress during faults that stay" linted liveness
  else
    skip "progress during faults that stay" "this machine cannot create network namespaces, or has no TUN or FUSE"
  fi
}

# Every event happens at least once in this time.
life() {
  install_promtool && system_packages libfaketime && jepsen life --minutes 20
}

part_life() {
  if has_namespaces; then
    release_build
    step "the whole life of a cluster" linted life
  else
    skip "the whole life of a cluster" "this machine cannot create network namespaces"
  fi
}

# Every incident happens at least once in this time.
part_tight() {
  if has_namespaces && [ -c /dev/net/tun ]; then
    release_build
    step "lives with full disks and slow lines" linted jepsen life --tight --minutes 20
  else
    skip "lives with full disks and slow lines" "this machine cannot create network namespaces, or has no TUN"
  fi
}
