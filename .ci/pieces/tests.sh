# The pieces that run the workspace's own tests: the tier `timed`, the simulation, and the tests that have a full size.

piece timed check_timed_tier
piece simulation-scripts check_simulation_scripts
piece simulation-bugs check_simulation planted_bugs::
piece simulation-seeds check_simulation --skip planted_bugs:: --skip every_script_keeps_the_invariants
piece tests-units check_full_size_units
piece tests-nodes check_full_size 12

check_timed_tier() {
  build_checked
  # An fsync behind gigabytes of compiler output takes half a second.
  sync
  step "the tests that bound a time or count commits, one at a time"
  KVORUM_FAULT_SEED="$seed" KVORUM_TEST_LONG=1 .ci/test --tier timed --test-threads=1
}

check_simulation_scripts() {
  step "every simulation script, with a fresh seed"
  tests/simulate --scripts "$seed"
}

check_simulation() {
  step "simulation: $*"
  KVORUM_SIMULATION_FIRST_SEED="$seed" tests/simulate --only "$@"
}

check_full_size_units() {
  step "unit tests, at their full size"
  KVORUM_TEST_LONG=1 KVORUM_ALLOCATION_SEED="$seed" .ci/test --suite units \
    indexing::tests:: merged_searches_equal_a_scan vector::tests::upkeep:: allocation_tests::every_write::
}

# Usage: check_full_size COUNT; runs one of COUNT shares of the files
# that ask for the length of the run, themselves or through the harness.
check_full_size() {
  local files modules
  files="$(git grep --untracked -lE 'harness::length|write_until|TypedLoad|REPLICAS_FOR_MANY_MOVES' -- \
    tests/cluster tests/transfer tests/soak/{cases,spilling}.rs | share "$1")"
  mapfile -t modules < <(sed -E 's|^tests/||; s|(/mod)?\.rs$|/|; s|/|::|g' <<<"$files")
  step "at their full size: ${modules[*]}"
  main_tests --tier plain --tier ci --tier long --repeat-noise --test-threads=4 "${modules[@]}"
}
