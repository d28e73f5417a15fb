# The pieces that bound what commands cost: instruction counts, and the sweeps for memory and stalls.

# Regular expressions for the families of bench/sweep that each piece runs. The piece `others` runs all other families.
declare -A WRITE_FAMILIES=([keys]='cold|keys|split' [hashes]='string|hash|set|zset' [lists]='list|stream')
declare -A READ_FAMILIES=([keys]='cold|keys|split')

piece instructions check_instructions
subject="bench/load bench/floor" piece load-generator check_load_generator
for layout in plain spread; do
  for families in keys hashes lists others; do
    piece "sweep-writes-$layout-$families" check_sweep writes "$layout" "$families"
  done
  for families in keys others; do
    piece "sweep-stalls-$layout-$families" check_sweep stalls "$layout" "$families"
  done
done

check_instructions() {
  step "instruction counts"
  need valgrind valgrind
  bench/instructions

  step "hand-overs of a commit"
  build_release
  bench/run hand_overs --kvorum "$target/release/kvorum"
}

check_load_generator() {
  local crate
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

# Usage: check_sweep writes|stalls plain|spread FAMILIES
check_sweep() {
  local script=bench/sweep/run named=("${WRITE_FAMILIES[@]}") own="${WRITE_FAMILIES[$3]:-}" only flags=(--standby)
  [ "$1" = writes ] || { script=bench/sweep/stalls named=("${READ_FAMILIES[@]}") own="${READ_FAMILIES[$3]:-}"; }
  if [ "$2" = plain ]; then flags+=(--notifications); else flags+=(--spread); fi
  if [ -n "$own" ]; then only="^($own) "; else only="^(?!($(IFS='|' && echo "${named[*]}")) )"; fi
  build_release
  step "$script ${flags[*]} --only '$only'"
  "$script" "${flags[@]}" --only "$only" --kvorum "$target/release/kvorum"
}
