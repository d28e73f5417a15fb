# The steps of `.ci/gate`, in their order. Their seeds are fixed, so that a verdict belongs to a commit.

piece gate-build build_gate
piece gate-tests check_long_tier
piece gate-simulation check_gate_simulation
piece gate-sweeps check_gate_sweeps
piece gate-swarm check_gate_swarm
piece gate-soak check_gate_soak
piece gate-packages check_gate_packages

# A count instead of a time, so that a slow machine checks no less.
SWARM_SEED_COUNT=16

build_gate() {
  step "the builds release and checked"
  # Each build has stretches that use only one core.
  build_release &
  is_prebuilt || cargo test --quiet --profile checked --tests --no-run
  wait $!
}

# The pieces `gate-swarm`, `soak`, `faults-memory`, `arm` and `upgrade-whole-stop` run the tests that are left out.
check_long_tier() {
  install_browser
  step "the long tier, in its short form"
  .ci/test --tier long --suite units --suite main --repeat-noise --report-time \
    --skip swarm:: --skip soak::drift:: --skip the_control_finds --skip an_arm_node_ --skip earlier_binaries::
}

check_gate_simulation() {
  step "every simulation script, with one seed"
  tests/simulate --scripts

  step "the simulation's other tests"
  .ci/test --suite simulation --tier long --skip replay:: --skip planted_bugs:: --skip every_script_keeps_the_invariants
}

check_gate_swarm() {
  step "the swarm, with $SWARM_SEED_COUNT seeds"
  KVORUM_SWARM_SEED="$(seq --separator , "$SWARM_SEED_COUNT")" .ci/test --suite main --tier long --nocapture swarm::
}

check_gate_soak() {
  build_release
  step "a short soak of three groups, with --spread, spilling and a standby"
  env KVORUM_SOAK_{SPREAD,SPILL,STANDBY}=true KVORUM_SOAK_GROUPS=3 KVORUM_SOAK_BINARY="$target/release/kvorum" \
    .ci/test --suite main --nocapture a_full_store_is_never_killed
}

check_gate_packages() {
  local built package binary
  need dh debhelper --no-install-recommends
  build_release
  work="$(mktemp -d)"
  trap 'rm -rf "$work"' EXIT
  step "the packages"
  built="$(CARGO_TARGET_DIR="$work" conf/package/build "$target/release/kvorum")"
  for package in $built; do
    step "a write to the binary of ${package##*/}"
    mkdir "$package.tree"
    case "$package" in
      *.deb) dpkg --extract "$package" "$package.tree" ;;
      *) tar --extract --file "$package" --directory "$package.tree" ;;
    esac
    binary="$(realpath -e "$package".tree/*/bin/kvorum)"
    PATH="${binary%/*}:$PATH" tests/deployment/first-write 7580
  done
}
