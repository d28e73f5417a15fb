# The pieces that bound what commands cost: instruction counts, and the sweeps for memory and stalls.

subject="bench/load bench/floor" piece instructions check_instructions
piece sweep-writes check_sweep bench/sweep/run cases.FAMILIES pushes
piece sweep-stalls check_sweep bench/sweep/stalls reads.READS keys

check_instructions() {
  local crate
  step "instruction counts"
  need valgrind valgrind
  bench/instructions

  step "hand-overs of a commit"
  build_release
  bench/run hand_overs --kvorum "$target/release/kvorum"

  step "load generator and floor"
  # They are workspaces of their own, which `cargo test` does not see.
  cargo clippy --all-targets --quiet --manifest-path bench/floor/Cargo.toml --target-dir "$target/load" -- -D warnings
  for crate in load floor; do cargo test --quiet --manifest-path "bench/$crate/Cargo.toml" --target-dir "$target/load"; done
}

# The gate's form of both sweeps: every load, on one node, with --spread, pipelined. The pieces are the wider form.
check_gate_sweeps() {
  local flags=(--nodes 1 --spread --kvorum "$target/release/kvorum") reads status=0 -
  build_release || return
  reads="$(mktemp)"
  step "the sweep of writes, beside the sweep of reads"
  # Each sweep needs about one core and judges processor time, so they run at once. The pipe carries nothing: it keeps
  # both in the foreground, where an interrupt reaches them.
  set -o pipefail
  { bench/sweep/stalls --port 7631 "${flags[@]}" >"$reads" 2>&1; } |
    bench/sweep/run --pipelined "${flags[@]}" || status=1
  step "the results of the sweep of reads"
  cat "$reads"
  rm "$reads"
  return "$status"
}

# Usage: check_sweep SCRIPT MODULE.TABLE FAMILY; an eighth of the table's families, in plain mode or with --spread, and
# that family of the multiplied work.
check_sweep() {
  local script="$1" only flags=(--standby)
  only="^($(PYTHONPATH=bench:bench/sweep python3 -Bc "import ${2%.*}; print(*$2, sep='\n')" | share 8 | paste -sd '|')) "
  if ((seed / 8 % 2)); then flags+=(--notifications); else flags+=(--spread); fi
  build_release
  step "$script ${flags[*]} --only '$only'"
  "$script" "${flags[@]}" --only "$only" --kvorum "$target/release/kvorum"
  step "bench/sweep/multiples --only '^$3 '"
  bench/sweep/multiples --only "^$3 " --kvorum "$target/release/kvorum"
}
