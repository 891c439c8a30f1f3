# The command line of .ci/run, whose parts can be run singly, and the functions that the other scripts share with it.
# shellcheck shell=bash

# select_parts ARGUMENT...: sets PARTS to the named parts, in the order of DEFAULT_PARTS and OTHER_PARTS.
select_parts() {
  local known=("${DEFAULT_PARTS[@]}" "${OTHER_PARTS[@]}") part
  case "$*" in
    "") set -- "${DEFAULT_PARTS[@]}" ;;
    all) set -- "${known[@]}" ;;
    --list) printf '%s\n' "${known[@]}"; exit ;;
    -h | --help) print_usage; exit ;;
  esac
  for part in "$@"; do
    if [[ $part == -* ]]; then
      echo "$0: unexpected option '$part'; see $0 --help" >&2
      exit 2
    elif ! contains "$part" "${known[@]}"; then
      echo "$0: unknown part '$part'; the parts are: ${known[*]}" >&2
      exit 2
    fi
  done
  PARTS=()
  for part in "${known[@]}"; do
    if contains "$part" "$@"; then PARTS+=("$part"); fi
  done
}

is_selected() {
  contains "$1" "${PARTS[@]}"
}

# contains WORD WORDS...
contains() {
  local word
  for word in "${@:2}"; do
    [ "$word" != "$1" ] || return 0
  done
  return 1
}

# Prints the first comment of the running script.
print_usage() {
  sed -n '2,/^[^#]/s/^# \?//p' ".ci/${0##*/}"
}
