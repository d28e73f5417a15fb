# The pieces that keep clusters full within real memory limits.

# A row's name has its storage, groups, policy and memory limit in MiB, and then what else it turns on. Any such name
# can be run, also one that is not listed below.
SOAK_ROW='^soak-(disk|memory)-([0-9]+)-(cache|store)-([0-9]+)(-half)?(-spread)?(-spill)?(-standby)?(-threads)?$'

# The rows of 256 MiB have every pair of values of any two settings, except `spread` with one group, and `threads`.
# With `threads`, a node has enough workers to move its clients when it becomes a leader.
SOAK_ROWS=(
  disk-1-cache-256-half
  disk-1-store-256-spill-standby-threads
  disk-3-cache-256
  disk-3-cache-256-half-spread-spill
  disk-3-store-256-spread
  memory-1-store-256-spill
  memory-3-cache-256-threads
  memory-3-cache-256-half-spread-standby
  memory-3-store-256-half-spread
  disk-3-cache-1024
)

piece soak check_soak
subject="tests/cgroup2 crates/runtime/src/platform" piece cgroup2 check_cgroup_version_2

# The rows and the two other soaks take turns.
check_soak() {
  local turn
  turn="$(pick "${SOAK_ROWS[@]}" assertions django)"
  case "$turn" in
    assertions) check_short_soak ;;
    django) check_spilled_cache ;;
    *) check_soak_row "soak-$turn" ;;
  esac
}

check_soak_row() {
  local setting test=a_full_cache_is_never_killed
  [[ "$1" =~ $SOAK_ROW ]]
  export KVORUM_SOAK_STORAGE="${BASH_REMATCH[1]}" KVORUM_SOAK_GROUPS="${BASH_REMATCH[2]}"
  export KVORUM_SOAK_LIMIT_MIB="${BASH_REMATCH[4]}"
  [ "${BASH_REMATCH[3]}" = cache ] || test=a_full_store_is_never_killed
  for setting in half:HALF_CORE spread:SPREAD spill:SPILL standby:STANDBY; do
    if [[ "$1" == *"-${setting%:*}"* ]]; then export "KVORUM_SOAK_${setting#*:}=true"; fi
  done
  if [[ "$1" == *-threads ]]; then export KVORUM_SOAK_FLAGS="--threads 4 ${KVORUM_SOAK_FLAGS:-}"; fi
  # A release build, because faster writers leave the defragmenter less time.
  build_release
  step "$1"
  KVORUM_SOAK_BINARY="$target/release/kvorum" main_tests --nocapture "$test"
}

check_short_soak() {
  step "the short soak, on a build with every assertion"
  KVORUM_SOAK_SEED="$seed" .ci/test --suite main --nocapture --test-threads=1 soak::drift::
}

check_spilled_cache() {
  local storage
  install_applications
  build_release
  for storage in disk memory; do
    step "five times the limit under Django's cache, storage $storage"
    PYTHONPATH=bench "$applications/bin/python" bench/applications/spilled_cache.py \
      --kvorum "$target/release/kvorum" --storage "$storage"
  done
}

check_cgroup_version_2() {
  need mke2fs e2fsprogs
  build_release
  step "a node under cgroup v2, in QEMU"
  tests/cgroup2/run "$target/release/kvorum"
}
