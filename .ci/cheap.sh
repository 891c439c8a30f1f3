# The cheap checks, which .ci/quick runs alone and .ci/run runs first.
# shellcheck shell=bash

# The first of these need no compiler.
CHEAP_PARTS=(format python mutants examples selection deny clippy unit documents layers)

part_format() {
  step "cargo fmt --all --check" cargo fmt --all --check
}

part_python() {
  step "ruff and mypy, on Python" .ci/python
}

part_mutants() {
  step "the injected faults apply to the Raft core" tests/mutants/run.py --check
}

# Only the client crate has doc examples. The other crates set `doctest = false` to avoid another compiler pass, so an
# example there would never run.
no_examples() {
  git ls-files '*.rs' ':!client' | xargs awk '
    FNR == 1 {inside = 0}
    /^ *\/\/[\/!] *```/ {
      if (!inside && !/```(text|toml)$/) {print FILENAME ":" FNR ": nobody runs this example"; found = 1}
      inside = !inside
    }
    END {exit found}'
}

part_examples() {
  step "no untested doc examples" no_examples
}

part_selection() {
  step "a script runs every test" tests/ci/test_selection.py
}

deny() {
  install_tool cargo-deny && "$TOOLS/bin/cargo-deny" check bans licenses sources
}

part_deny() {
  step "cargo deny check bans licenses sources" deny
}

# Fails on compiler or clippy warnings in any crate. Cargo replays them for crates that are already compiled.
lints() {
  local output subcommand=build
  [ -z "${SHARES_BUILD:-}" ] || subcommand=clippy
  output=$(on_all_targets "$subcommand" 2>&1) || { echo "$output"; return 1; }
  ! grep -E -A 12 '^(warning|error)' <<< "$output"
}

part_clippy() {
  built_step "clippy warnings" linted lints
}

part_unit() {
  built_step "unit tests" cargo_test --lib --bins
}

# These checks of generated files are unit tests, because they use private items.
GENERATED_UNIT_TESTS=(exposition::tests::the_metrics_reference_is_current
  exposition::tests::dashboard_and_alerts_use_existing_metrics wire::tests::generated_code_matches_the_proto_file
  reference::the_command_reference_is_current)

documents() {
  local status=0 name
  cargo_test --test documents --test generated || status=1
  cargo_test --lib --bins -- --exact "${GENERATED_UNIT_TESTS[@]}" || status=1
  for name in "${GENERATED_UNIT_TESTS[@]}"; do
    if ! grep -qF "test $name " "$TEST_RECORDS"/*.output; then
      echo "error: no test is called $name; update GENERATED_UNIT_TESTS in .ci/cheap.sh"
      status=1
    fi
  done
  return $status
}

# One person must be able to read the manual. A page that grows pays with a cut elsewhere.
WORDS_MAX=135000

few_words() {
  local words
  words=$(git ls-files -z '*.md' | xargs -0 cat | LC_ALL=C.UTF-8 wc -w)
  echo "The Markdown files have $words words, and may have $WORDS_MAX."
  [ "$words" -le "$WORDS_MAX" ]
}

part_documents() {
  step "the number of words in all Markdown files" few_words
  step "the links to the manual, and the answers to its questions" tests/manual/links.py
  built_step "generated tables, documents and code" documents
}

part_layers() {
  built_step "the layer rules" cargo_test --test layers
}
