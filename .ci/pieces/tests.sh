# The pieces that run the workspace's own tests: the long tier, the simulation, and the tests that have a full size.

piece nodes-units check_long_tier --suite units
piece nodes-cluster check_long_tier --suite main cluster:: --skip an_arm_node_
pages=docs/operate/standby.md piece nodes-others check_long_tier --suite main \
  --skip cluster:: --skip soak::drift:: --skip swarm:: --skip the_control_finds
piece simulation-scripts check_simulation replay::
piece simulation-bugs check_simulation planted_bugs::
piece simulation-seeds check_simulation --skip replay:: --skip planted_bugs::
piece tests-assertions check_faster_tiers
piece tests-units check_full_size_units
piece tests-guarantees check_full_size tests/cluster/guarantees
piece tests-cluster check_full_size tests/cluster :!tests/cluster/guarantees :!tests/cluster/upgrading
piece tests-transfer check_full_size tests/transfer tests/cluster/upgrading
piece tests-faults main_tests --test-threads=4 faults:: --skip the_control_finds
piece tests-soak main_tests --test-threads=2 soak::cases::
piece tests-spilling main_tests --test-threads=2 soak::spilling::
piece tests-differential main_tests --test-threads=4 differential::

# Usage: check_long_tier OPTION...; the pieces `soak-*`, `swarm`, `faults-memory` and `arm` run the tests that are left out.
check_long_tier() {
  install_browser
  step "the long tier: $*"
  .ci/test --tier long "$@"
}

check_simulation() {
  step "simulation: $*"
  tests/simulate --only "$@"
}

check_faster_tiers() {
  install_browser
  step "the tests of .ci/run, with the assertions that the dev profile leaves out"
  .ci/test --tier plain --tier ci
}

check_full_size_units() {
  step "unit tests, at their full size"
  KVORUM_TEST_LONG=1 .ci/test --suite units indexing::tests:: merged_searches_equal_a_scan vector::tests::upkeep::
}

# Usage: check_full_size PATHSPEC...; runs the files that ask for the length of the run, themselves or through the harness.
check_full_size() {
  local files modules
  files="$(git grep --untracked -lE 'harness::length|write_until|TypedLoad|REPLICAS_FOR_MANY_MOVES' -- "$@")"
  mapfile -t modules < <(sed -E 's|^tests/||; s|(/mod)?\.rs$|/|; s|/|::|g' <<<"$files")
  step "at their full size: ${modules[*]}"
  main_tests --test-threads=4 "${modules[@]}"
}
