# Shared by .ci/quick, .ci/run and .ci/full: counted and timed steps. Steps that need brokers run the binary TIDELOG.
# shellcheck shell=bash
. .ci/tools.sh
PASSED=0 FAILED=0 SKIPPED=0
# Two runs of the same script at the same time need different directories.
LOGS=$(realpath -m "${CI_LOGS:-target/ci-logs/${0##*/}}")
rm -rf "$LOGS"
mkdir -p "$LOGS"
. .ci/tests.sh
TABLE=() FAILURES=() LOG=
# The metadata.version of the latest release, as in cli/tests/cluster/upgrade/latest.rs.
LATEST_RELEASE=10
export CARGO_TERM_COLOR=never
# Without debug information, the backtrace of a test's error only pushes its message out of the summary.
export RUST_LIB_BACKTRACE=0
# A CI service builds once, so the state for incremental compilation would only cost time.
[ -z "${CI:-}" ] || export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}

# step NAME COMMAND...: runs and counts a step. Continues after a failure, so that one run reports all failures.
step() {
  local name=$1 began=$SECONDS status
  shift
  LOG=$LOGS/${#TABLE[@]}.log
  echo "== $name"
  set +e
  ("$@") 2>&1 < /dev/null | tee "$LOG"
  status=${PIPESTATUS[0]}
  set -e
  TABLE+=("$(printf '%6d s  %-6s  %s' $((SECONDS - began)) "$([ "$status" = 0 ] && echo passed || echo FAILED)" "$name")")
  if [ "$status" = 0 ]; then
    PASSED=$((PASSED + 1))
  else
    FAILED=$((FAILED + 1))
    FAILURES+=("$name|$LOG")
  fi
}

# skip NAME REASON
skip() {
  SKIPPED=$((SKIPPED + 1))
  TABLE+=("$(printf '%6s    %-6s  %s' - skipped "$1: $2")")
}

# Repeats the failures at the end of the output; for tests, only the lines that describe the failure.
failures() {
  local entry log
  for entry in ${FAILURES[@]+"${FAILURES[@]}"}; do
    log=${entry##*|}
    echo "== FAILED: ${entry%|*}"
    if grep -qE '^(FAIL |---- .* stdout ----|error)' "$log"; then
      awk '/^---- .* stdout ----/ {left = 25} /^FAIL / {left = 12} /^error/ {left = 15} /^(pass |== )/ {left = 0} left > 0 {print substr($0, 1, 300); left--}' "$log" | tail -n 120
    else
      tail -n 20 "$log" | cut -c 1-300
    fi
  done
}

# Prints the start of each failed test's error, for a CI service that keeps only the end of the output.
test_errors() {
  local entry
  for entry in ${FAILURES[@]+"${FAILURES[@]}"}; do
    awk '/^---- .* stdout ----/ {name = $2; left = 0}
      name != "" && /^Error: |panicked at/ {left = 2; printf "%s:\n", name; name = ""}
      left > 0 {print "  " substr($0, 1, 400); left--}' "${entry##*|}"
  done | awk 'NR <= 15'
}

# Prints the times of the tests, the failures, the table of steps and the totals.
finish() {
  print_test_times
  failures
  echo "== steps"
  printf '%s\n' "${TABLE[@]}"
  printf '%6d s  in all\n' "$SECONDS"
  test_errors
  echo "$PASSED passed, $FAILED failed"
  [ "$FAILED" = 0 ]
}

# readme OPTION...: the commands of the README and of the getting-started guide, from an empty directory.
readme() {
  system_packages kcat mosquitto-clients redis-tools && tests/readme.py "$@"
}

interop() {
  TIDELOG_BIN=$TIDELOG tests/interop/run "$@"
}

# upgrades "VERSION..." PATTERN ARGUMENT...: builds these older releases, and runs the tests that match.
upgrades() {
  local version versions=$1
  shift
  for version in $versions; do
    tests/previous "$version" || return 1
  done
  select_tests "$@"
}

# has_release VERSION: false only in a checkout that lacks the commit of that release and cannot fetch it.
has_release() {
  tests/previous --check "$1" || [ $? != 3 ]
}

# console BINARY WORDS...: the console in Chromium.
console() {
  install_console && tests/console/run.mjs --binary "$@"
}

install_console() {
  system_packages chromium && (cd tests/console && npm ci --silent --no-audit --no-fund --ignore-scripts)
}

# Sends the same requests to Apache Kafka and Tidelog, and compares the responses.
compare() {
  TIDELOG_BIN=$TIDELOG tests/compare/run.py "$@"
}

# plans OPTION...: compares previews and explanations with what clients observe.
plans() {
  tests/differential/plans/run.py "$@" --binary "$TIDELOG"
}

# teams OPTION...: runs generated scripts of users who share names through all protocols.
teams() {
  tests/differential/teams/run.py "$@" --binary "$TIDELOG"
}

# differential SUITE OPTION...: runs generated scripts against another broker or a model, and against Tidelog.
differential() {
  tests/differential/run "$@" --binary "$TIDELOG"
}

# Adds the check counts printed by the previous step to the totals.
count_checks() {
  local counts
  counts=$(grep -E '^[0-9]+ passed, [0-9]+ failed$' "$LOG" | tail -1) || return 0
  PASSED=$((PASSED + ${counts%% passed*}))
  counts=${counts#*, }
  FAILED=$((FAILED + ${counts%% failed}))
}

# Whether this machine can create the network namespaces and links that the partition tests need.
has_namespaces() {
  [ "$(id -u)" = 0 ] && command -v setpriv ip > /dev/null || return 1
  # Another run on this machine may probe at the same time.
  local made=1 name=tl-$$
  if ip netns add "$name" && ip link add "$name" type bridge && ip link add "$name-a" type veth peer name "$name-b"; then made=0; fi
  ip link del "$name-a"
  ip link del "$name"
  ip netns del "$name"
  return $made
} > /dev/null 2>&1

# partition_failures MINUTES [OPTION...]: all workloads and all faults that this machine supports, against brokers in
# network namespaces. The limit is generous: other work may share the machine. Each step keeps its own report.
partition_failures() {
  system_packages libfaketime libfuse3-dev ||
    echo "without libfaketime clocks are not moved, and without libfuse3-dev a power loss keeps the devices' unflushed writes"
  target/debug/tidelog-jepsen run --minutes "$1" --seed "${JEPSEN_SEED:-1}" --recovery-limit-ms 20000 --binary "$TIDELOG" \
    --out "target/jepsen/step-${#TABLE[@]}" "${@:2}"
}
