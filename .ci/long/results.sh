# The results of .ci/full. The file PART has one line about the latest run of that part:
#   COMMIT RESULT SECONDS ENDED SOURCE_KEY
# ENDED is a Unix time. The directory PART.seeds has an empty file for each seed of a search that has yet to pass.
# shellcheck shell=bash
RESULTS=${CI_RESULTS:-target/ci-results}
COMMIT=$(git rev-parse --quiet --verify HEAD 2> /dev/null) || COMMIT=unknown
# These variables replace a binary under test, or change the seeds or the scope of a test.
OVERRIDES=(TIDELOG_BIN TIDELOG_PREVIOUS_BIN JEPSEN_SEED PROPTEST_RNG_SEED PROPTEST_CASES SIMULATION_SEED SIMULATION_SEEDS
  RAFT_SEED RAFT_SEEDS INTEROP_EXAMPLE_SEED TRANSACTION_VERSION LISTENER)
# Why the tests may see anything but COMMIT. It stays set, because later parts reuse the release build.
DIRTY_REASON=''
declare -A RECORD SOURCE_KEYS

check_checkout() {
  local changes name
  if ! changes=$(git --no-optional-locks status --porcelain --untracked-files=normal 2> /dev/null) ||
    [ -n "$changes" ] || [ "$(git rev-parse HEAD)" != "$COMMIT" ]; then
    DIRTY_REASON="the checkout differs from ${COMMIT:0:8}"
  fi
  for name in "${OVERRIDES[@]}"; do
    [ -z "${!name:-}" ] || DIRTY_REASON="$name is set"
  done
}

# read_source_keys PART...: sets SOURCE_KEYS for COMMIT. The shards of a part share its key.
read_source_keys() {
  local keys part key
  [ "$COMMIT" != unknown ] || return 0
  keys=$(.ci/source-keys "$COMMIT" "${@%:*}")
  while read -r part key; do SOURCE_KEYS[$part]=$key; done <<< "$keys"
}

# read_record PART: sets RECORD. The pass of a release check is `outdated` once its sources have changed.
read_record() {
  local line number='(0|[1-9][0-9]{0,10})' hash='([0-9a-f]{40,64}|unknown)'
  local format="^$hash (passed|failed|skipped|dirty|unfinished) $number $number $hash\$"
  RECORD=([commit]=- [result]=never)
  [ -e "$RESULTS/$1" ] || return 0
  if ! read -r line < "$RESULTS/$1" || [[ ! $line =~ $format ]]; then
    RECORD[result]=corrupt
    return
  fi
  RECORD=([commit]=${BASH_REMATCH[1]} [result]=${BASH_REMATCH[2]} [seconds]=${BASH_REMATCH[3]}
    [ended]=${BASH_REMATCH[4]} [key]=${BASH_REMATCH[5]})
  if [ "${KINDS[$1]} ${RECORD[result]}" = "release passed" ] && [ "${RECORD[key]}" != "${SOURCE_KEYS[${1%:*}]:-}" ]; then
    RECORD[result]=outdated
  fi
}

# write_record PART RESULT SECONDS
write_record() {
  mkdir -p "$RESULTS"
  echo "$COMMIT $2 $3 $EPOCHSECONDS ${SOURCE_KEYS[${1%:*}]:-unknown}" > "$RESULTS/.$1.$$"
  mv -T "$RESULTS/.$1.$$" "$RESULTS/$1"
}

# failed_seeds PART
failed_seeds() {
  [ ! -d "$RESULTS/$1.seeds" ] || ls "$RESULTS/$1.seeds"
}

# allows_release PART: sets RECORD.
allows_release() {
  read_record "$1"
  [ "${RECORD[result]}" = passed ] && [ -z "$(failed_seeds "$1")" ]
}

# run_recorded PART COMMAND...
run_recorded() {
  local began=$SECONDS failed=$FAILED skipped=$SKIPPED result=passed
  # This record stays if the run is interrupted in any way.
  write_record "$1" unfinished 0
  check_checkout
  "${@:2}"
  check_checkout
  [ "$SKIPPED" = "$skipped" ] || result=skipped
  [ "$FAILED" = "$failed" ] || result=failed
  if [ "$result" = passed ] && [ -n "$DIRTY_REASON" ]; then
    result=dirty
    echo "$1 does not count: $DIRTY_REASON"
  fi
  write_record "$1" "$result" $((SECONDS - began))
}

# print_status PART...: fails if a part blocks a release, or the checkout is not clean.
print_status() {
  local part seed blocking=0
  printf '%-25s %-10s %-8s %9s  %s\n' part result commit duration ended
  for part in "$@"; do
    allows_release "$part" || blocking=$((blocking + 1))
    printf '%-25s %-10s %.8s' "$part" "${RECORD[result]}" "${RECORD[commit]}"
    case ${RECORD[result]} in
      never | corrupt | unfinished) echo ;;
      *) printf ' %7d s  %(%F %R)T\n' "${RECORD[seconds]}" "${RECORD[ended]}" ;;
    esac
    for seed in $(failed_seeds "$part"); do
      echo "  a seed has yet to pass: .ci/full --seed $seed $part"
    done
  done
  echo "$blocking of $# results block a release of ${COMMIT:0:8}"
  check_checkout
  [ -z "$DIRTY_REASON" ] || echo "No result counts, because $DIRTY_REASON."
  [ "$blocking" = 0 ] && [ -z "$DIRTY_REASON" ]
}
