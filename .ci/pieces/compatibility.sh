# The pieces that compare this build with earlier releases, and with a build for another processor.

# The commit of each earlier release. The packages are upgraded from the last one.
declare -A RELEASES=([0.1]=9c42c5a [0.2]=d222bce [0.3]=b87c4d1 [0.4]=f4992b13 [0.5]=419a4c84 [0.6]=5f533bf4
  [0.7]=a1f8d07c [0.8]=8061390f)
mapfile -t VERSIONS < <(printf '%s\n' "${!RELEASES[@]}" | sort -V)

# The code that writes or reads what nodes store and send.
FORMATS="crates/raft/src/level.rs crates/raft/src/log/format.rs crates/raft/src/snapshot crates/raft/src/transport \
  crates/control/src/files crates/group/src/state_machine/snapshot.rs crates/keyspace/src/shape.rs \
  crates/command/src/op.rs crates/topology/src/meta.rs"
# The hashes and floating-point arithmetic, whose results must not depend on the processor.
ARITHMETIC="crates/runtime/src/hash_secret.rs crates/runtime/src/exact_sum.rs crates/keyspace/src/murmur.rs \
  crates/keyspace/src/dice.rs crates/keyspace/src/types/t_digest crates/keyspace/src/types/vector_set \
  crates/command/src/parse/double.rs crates/command/src/parse/float80.rs crates/command/src/families/geo \
  crates/command/src/families/hyperloglog crates/search/src/vector crates/script/patches"

subject="$FORMATS" piece upgrade-rolling check_rolling_upgrade "${VERSIONS[-1]}"
subject="$FORMATS" piece upgrade-whole-stop check_whole_stop
subject="$ARITHMETIC" piece arm check_arm

# Usage: build_earlier VERSION; builds target/release-VERSION/kvorum, with assertions. The releases share their
# dependencies, and take the settings that make a build quick.
build_earlier() {
  local tree="$target/release-$1"
  [ ! -x "$tree/kvorum" ] || return 0
  step "release $1"
  mkdir -p "$tree"
  git archive "${RELEASES[$1]}" | tar -x -C "$tree"
  # Otherwise cargo takes the folder for a forgotten member of this workspace.
  grep -q '^\[workspace\]' "$tree/Cargo.toml" || printf '\n[workspace]\n' >>"$tree/Cargo.toml"
  CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_CODEGEN_UNITS=2 \
    cargo build --quiet --locked --manifest-path "$tree/Cargo.toml" --target-dir "$target/releases"
  cp "$target/releases/debug/kvorum" "$tree/kvorum"
}

# The releases before the last one take turns.
check_whole_stop() {
  local filters=(earlier_binaries::) version
  version="$(pick "${VERSIONS[@]::${#VERSIONS[@]}-1}")"
  build_earlier "$version"
  # Standbys came with release 0.5.
  [[ "$version" != 0.[1-4] ]] || filters+=(--skip a_standby_)
  step "beside release $version, and after a whole stop of it"
  KVORUM_EARLIER_RELEASE="$target/release-$version/kvorum" main_tests "${filters[@]}"
}

# Usage: check_rolling_upgrade VERSION
check_rolling_upgrade() {
  local previous="$target/release-$1/kvorum"
  build_earlier "$1"
  export "KVORUM_RELEASE_${1/./_}=$previous"

  step "rolling upgrades from release $1"
  main_tests --nocapture upgrades:: "release_${1/./_}"

  step "client checks, with that upgrade under load"
  tests/clients/run --kvorum "$target/checked/kvorum" --python "$venv/bin/python" --previous "$previous"
}

check_arm() {
  local program
  step "the tests for another processor, with a stand-in that has other key hashes"
  .ci/test --suite main an_arm_node_

  step "an ARM build under QEMU: the transcripts, and a cluster with two other nodes"
  need aarch64-linux-gnu-gcc gcc-aarch64-linux-gnu libc6-dev-arm64-cross --no-install-recommends
  need qemu-aarch64 qemu-user --no-install-recommends
  program="$(tests/build-arm)"
  KVORUM_ARM="$program" main_tests --test-threads=1 an_arm_node_
}
