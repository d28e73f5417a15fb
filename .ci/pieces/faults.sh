# The pieces that search at random for longer than a test does: faults on real nodes, fuzzing, and the swarm.

# The code that reads bytes from clients, peers and files.
PARSERS="tests/fuzz crates/protocol/src crates/keyspace/src/rdb crates/script/src/libraries crates/search/src/query \
  crates/transfer/src/follow crates/*/pars* crates/*/format.rs crates/*/codec.rs crates/*frame*.rs crates/*/fuzzing.rs \
  crates/config/src/syntax.rs crates/command/src/acl src/web/http.rs"

piece faults-keys check_key_faults
piece faults-transactions check_transaction_faults
piece faults-memory check_memory_faults
piece faults-applications check_application_faults
subject="$PARSERS" piece fuzz check_fuzz 4
piece swarm check_swarm 8

check_key_faults() {
  step "every key's history on real nodes, through faults, while a fourth node joins and leaves"
  KVORUM_FAULT_SECONDS=300 main_tests --nocapture every_key_is_linearizable_through_every_fault
}

check_transaction_faults() {
  step "transactions and scripts on real nodes, through faults"
  KVORUM_TRANSACTION_SECONDS=60 main_tests --nocapture faults::transactions

  step "plain clients on real nodes, through faults"
  KVORUM_PLAIN_SECONDS=60 main_tests --nocapture faults::plain

  step "mixed pipelines through a proxy, while leaders are killed"
  KVORUM_MIXED_KILLS=15 main_tests proxy::mixed_pipelines
}

check_memory_faults() {
  step "storage in memory on real nodes, through faults"
  KVORUM_MEMORY_SECONDS=120 main_tests --nocapture faults::memory

  step "fault control"
  # The history checker must find the writes that a Redis Cluster loses, or its silence about Kvorum means nothing.
  KVORUM_FAULT_CONTROL=1 main_tests --nocapture the_control_finds
}

check_application_faults() {
  install_spread_libraries
  build_checked

  step "applications behind a proxy, through faults"
  "$applications/bin/python" tests/applications/proxy_faults.py --kvorum "$target/checked/kvorum" --faults 20 --tasks 4000

  step "applications with a spread cache, while a node is killed and another joins"
  tests/applications/spread --kvorum "$target/checked/kvorum" --python "$applications/bin/python"
}

# Usage: check_fuzz COUNT; runs one of COUNT shares of the targets.
check_fuzz() {
  local targets
  mapfile -t targets < <(basename -s .rs tests/fuzz/targets/*.rs | share "$1")
  step "fuzz: ${targets[*]}"
  need c++ g++
  tests/fuzz/run 60 "${targets[@]}"
}

# Usage: check_swarm MINUTES
check_swarm() {
  step "the swarm, with fresh seeds for $1 minutes"
  KVORUM_SWARM_SEED="$seed" KVORUM_SWARM_MINUTES="$1" .ci/test --suite main --tier long --nocapture swarm::
}
