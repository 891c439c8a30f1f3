# The parts of .ci/full and their kinds. A part with shards is listed as PART:SHARD, and each shard has its own result.
# shellcheck shell=bash

# largest-requests sends the largest legal request of every API to a broker with 1 GiB; LARGEST_REQUESTS=all sends every
# variant. client-limits runs careless clients against every listener, or against those whose names contain LISTENER.
# returning reopens a partition whose only replica was in a lost journal. queues runs every `queue` command and console
# page against a share group and the queues of three protocols.
CLUSTER_SHARDS=(slow largest-requests large-group returning balancing years queues client-limits erasures)
UPSTREAM_SHARDS=(requests clients admin tools security streams streams-stores quotas connect mirror-maker)

RELEASE_CHECKS=(workflow alerts features portable macos readme "${CLUSTER_SHARDS[@]/#/cluster:}" model mutants
  simulation upgrades schemas s3 azure gcs clients applications shop console traces compare teams plans
  "${UPSTREAM_SHARDS[@]/#/upstream:}" large-cluster large-start availability crash-reads repairs helm images systemd
  runbooks power-loss packages)
SEARCHES=(properties simulation-seeds fuzz differential observed faults storage-faults liveness life tight)
MEASUREMENTS=(growth)

declare -A KINDS
for part in "${RELEASE_CHECKS[@]}"; do KINDS[$part]=release; done
for part in "${SEARCHES[@]}"; do KINDS[$part]=searches; done
for part in "${MEASUREMENTS[@]}"; do KINDS[$part]=measurements; done

# selects NAME PART: a shard of `cluster` needs no prefix, because the reasons of ignored tests name it without one.
selects() {
  contains "$1" all "${KINDS[$2]}" "$2" "${2%:*}" "${2#cluster:}"
}

# select_long_parts NAME...: sets PARTS to the named parts and shards, in the order of the lists above.
select_long_parts() {
  local known=("${RELEASE_CHECKS[@]}" "${SEARCHES[@]}" "${MEASUREMENTS[@]}") matched=() name part
  PARTS=()
  for part in "${known[@]}"; do
    for name in "$@"; do
      selects "$name" "$part" || continue
      matched+=("$name")
      is_selected "$part" || PARTS+=("$part")
    done
  done
  for name in "$@"; do
    contains "$name" "${matched[@]}" || usage_error "unknown part '$name'; the parts are: ${known[*]}"
  done
}
