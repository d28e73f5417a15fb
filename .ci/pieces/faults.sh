# The pieces that search at random for longer than a test does: faults on real nodes, fuzzing, and the differential test.

piece faults-transactions check_transaction_faults
piece faults-memory check_memory_faults
piece faults-applications check_application_faults
piece fuzz-1 check_fuzz 1 2
piece fuzz-2 check_fuzz 2 2
piece differential-replies check_differential differential:: --skip differential::mixed:: --skip with_every_string_cold
piece differential-cold check_differential replies_with_every_string_cold
piece differential-mixed check_differential differential::mixed::

check_transaction_faults() {
  step "transactions and scripts on real nodes, through faults"
  KVORUM_TRANSACTION_SECONDS=150 main_tests --nocapture faults::transactions

  step "plain clients on real nodes, through faults"
  KVORUM_PLAIN_SECONDS=150 main_tests --nocapture faults::plain

  step "mixed pipelines through a proxy, while leaders are killed"
  KVORUM_MIXED_KILLS=30 main_tests proxy::mixed_pipelines
}

check_memory_faults() {
  step "storage in memory on real nodes, through faults"
  KVORUM_MEMORY_SECONDS=300 main_tests --nocapture faults::memory

  step "fault control"
  # The history checker must find the writes that a Redis Cluster loses, or its silence about Kvorum means nothing.
  KVORUM_FAULT_CONTROL=1 main_tests --nocapture the_control_finds
}

check_application_faults() {
  install_spread_libraries
  build_checked

  step "applications behind a proxy, through faults"
  "$applications/bin/python" tests/applications/proxy_faults.py --kvorum "$target/checked/kvorum" --faults 50 --tasks 10000

  step "applications with a spread cache, while a node is killed and another joins"
  tests/applications/spread --kvorum "$target/checked/kvorum" --python "$applications/bin/python"
}

# Usage: check_fuzz NUMBER COUNT
check_fuzz() {
  local targets
  mapfile -t targets < <(basename -s .rs tests/fuzz/targets/*.rs | share "$1" "$2")
  step "fuzz: ${targets[*]}"
  need c++ g++
  tests/fuzz/run 60 "${targets[@]}"
}

check_differential() {
  local seed="${KVORUM_DIFFERENTIAL_SEED:-$(date +%s)}"
  step "differential test, with KVORUM_DIFFERENTIAL_SEED=$seed"
  KVORUM_DIFFERENTIAL_SEED="$seed" KVORUM_DIFFERENTIAL_COMMANDS=60000 main_tests "$@"
}
