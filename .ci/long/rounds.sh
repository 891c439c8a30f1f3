# Runs a search in rounds, and keeps the seeds that have yet to pass.
# shellcheck shell=bash

new_seed() {
  echo $(((RANDOM << 15 | RANDOM) % 999999999 + 1))
}

# search PART: runs FIRST_SEED, or else the part's failed seeds, or else a new seed. It then draws new seeds until
# SEARCH_MINUTES have passed, or a round has failed or skipped a step. A round that has started runs to its end.
search() {
  local deadline=$((SECONDS + 60 * SEARCH_MINUTES)) failed=$FAILED skipped=$SKIPPED seeds seed
  seeds=${FIRST_SEED:-$(failed_seeds "$1")}
  for seed in ${seeds:-$(new_seed)}; do
    run_round "$1" "$seed"
  done
  while ((SECONDS < deadline && FAILED == failed && SKIPPED == skipped)); do
    run_round "$1" "$(new_seed)"
  done
}

# run_round PART SEED
run_round() {
  local SEED=$2 record=$RESULTS/$1.seeds/$2 failed=$FAILED skipped=$SKIPPED has_failed_before=''
  [ ! -e "$record" ] || has_failed_before=1
  # The seed is recorded in advance, because a round that hangs ends only by an interruption.
  mkdir -p "${record%/*}"
  touch "$record"
  echo "== $1: seed $SEED"
  "part_$1"
  check_checkout
  if [ "$FAILED" != "$failed" ]; then
    TABLE+=("$(printf '%18s%s' '' "to repeat this round: .ci/full --seed $SEED $1")")
  elif [ -z "$has_failed_before" ] || { [ "$SKIPPED" = "$skipped" ] && [ -z "$DIRTY_REASON" ]; }; then
    rm -f "$record"
  fi
}
