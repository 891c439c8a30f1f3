# The latest result of each part of .ci/full. Each part has a file with one line:
#   COMMIT RESULT SECONDS ENDED EXPECTED_SECONDS
# ENDED is the Unix time at which the part last ran to its end, or 0.
# shellcheck shell=bash
RESULTS=${CI_RESULTS:-target/ci-results}
# The duration that is assumed for a part that has never passed: about the average on two slow cores.
ASSUMED_SECONDS=600
COMMIT=$(git rev-parse --quiet --verify HEAD 2> /dev/null) || COMMIT=unknown
IS_DIRTY=''
declare -A RECORD

# Sets IS_DIRTY if the tests may see anything but COMMIT. It stays set, because later parts reuse the release build.
check_checkout() {
  local changes
  if ! changes=$(git --no-optional-locks status --porcelain --untracked-files=normal 2> /dev/null) ||
    [ -n "$changes${TIDELOG_BIN:-}" ] || [ "$(git rev-parse HEAD)" != "$COMMIT" ]; then
    IS_DIRTY=1
  fi
}

# read_record PART: sets RECORD.
read_record() {
  local line number='(0|[1-9][0-9]{0,10})'
  local format="^([0-9a-f]{40,64}|unknown) (passed|failed|skipped|dirty|unfinished) $number $number $number\$"
  RECORD=([commit]=- [result]=never [seconds]=0 [ended]=0 [expected]=$ASSUMED_SECONDS)
  [ -e "$RESULTS/$1" ] || return 0
  if read -r line < "$RESULTS/$1" && [[ $line =~ $format ]]; then
    RECORD=([commit]=${BASH_REMATCH[1]} [result]=${BASH_REMATCH[2]} [seconds]=${BASH_REMATCH[3]}
      [ended]=${BASH_REMATCH[4]} [expected]=${BASH_REMATCH[5]})
  else
    RECORD[result]=corrupt
  fi
}

# write_record PART RESULT SECONDS ENDED EXPECTED_SECONDS
write_record() {
  mkdir -p "$RESULTS"
  echo "$COMMIT ${*:2}" > "$RESULTS/.$1.$$"
  mv -T "$RESULTS/.$1.$$" "$RESULTS/$1"
}

# has_passed PART: whether the part's latest run has passed on COMMIT. Sets RECORD.
has_passed() {
  read_record "$1"
  [ "${RECORD[commit]} ${RECORD[result]}" = "$COMMIT passed" ]
}

# run_recorded PART: the duration leaves out SHARED_SECONDS, which only the first part of a run spends.
run_recorded() {
  local began=$((SECONDS - SHARED_SECONDS)) failed=$FAILED skipped=$SKIPPED result=passed seconds expected
  read_record "$1"
  expected=${RECORD[expected]}
  # This record stays if the run is interrupted in any way.
  write_record "$1" unfinished 0 "${RECORD[ended]}" "$expected"
  check_checkout
  "part_$1"
  check_checkout
  seconds=$((SECONDS - SHARED_SECONDS - began))
  [ "$SKIPPED" = "$skipped" ] || result=skipped
  [ "$FAILED" = "$failed" ] || result=failed
  # A part that failed or skipped a step may take longer next time.
  if [ "$result" = passed ] || ((seconds > expected)); then expected=$seconds; fi
  if [ "$result" = passed ] && [ -n "$IS_DIRTY" ]; then
    result=dirty
    echo "$1 does not count for ${COMMIT:0:8}: the checkout has differed from that commit, or TIDELOG_BIN is set"
  fi
  write_record "$1" "$result" "$seconds" "$EPOCHSECONDS" "$expected"
}

# stalest_first PART...: prints the parts that have not passed on COMMIT and then the others, each by their last run.
stalest_first() {
  local part rank
  for part in "$@"; do
    if has_passed "$part"; then rank=1; else rank=0; fi
    echo "$rank ${RECORD[ended]} $part"
  done | sort -s -k 1,1n -k 2,2n | cut -d ' ' -f 3
}

# print_status PART...: fails unless all have passed on COMMIT, and the checkout is clean.
print_status() {
  local part passed=0
  printf '%-18s %-10s %-8s %9s  %s\n' part result commit duration ended
  for part in "$@"; do
    if has_passed "$part"; then passed=$((passed + 1)); fi
    printf '%-18s %-10s %.8s' "$part" "${RECORD[result]}" "${RECORD[commit]}"
    case ${RECORD[result]} in
      never | corrupt | unfinished) echo ;;
      *) printf ' %7d s  %(%F %R)T\n' "${RECORD[seconds]}" "${RECORD[ended]}" ;;
    esac
  done
  echo "$passed of $# parts have passed on ${COMMIT:0:8}"
  check_checkout
  [ -z "$IS_DIRTY" ] || echo "The checkout differs from that commit, or TIDELOG_BIN is set."
  [ "$passed" = $# ] && [ -z "$IS_DIRTY" ]
}
