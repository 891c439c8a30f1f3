# The measurements. Their figures depend on the machine, so a step fails only if its program cannot measure.
# shellcheck shell=bash

compare_starts() {
  local previous
  previous=$(tests/previous --optimized "$LATEST_RELEASE") && python3 -B tests/bench/large_start.py "$previous" "$TIDELOG"
}

part_growth() {
  release_build
  step "costs at ten times the size of each kind of state" python3 -B tests/bench/growth.py --binary "$TIDELOG" --samples 9 --report-only
  if has_release "$LATEST_RELEASE"; then
    step "a start with 1 TB, beside the latest release" compare_starts
  else
    skip "a start with 1 TB, beside the latest release" "this checkout has no history to build that release from"
  fi
}
