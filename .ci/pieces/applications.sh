# The pieces that run real clients and applications, and the deployment files.

subject="tests/applications tests/clients tests/deployment bench/harness conf docs/use/recipes.md docs/use/search.md \
  docs/operate/backup.md docs/operate/deployment.md" piece applications check_applications
subject="tests/applications bench/harness docs/use/caching.md" piece cache-libraries check_cache_libraries

check_applications() {
  install_applications
  install_search_libraries
  install_deployment_programs
  build_checked
  # These checks look at times, and an fsync behind gigabytes of compiler output takes half a second.
  sync

  step "client checks, with those that depend on speed"
  tests/clients/run --kvorum "$target/checked/kvorum" --python "$venv/bin/python"

  step "applications"
  tests/applications/run --kvorum "$target/checked/kvorum" --python "$applications/bin/python" \
    --search-python "$search_libraries/bin/python" --no-skips

  step "the benchmark of applications runs"
  KVORUM_ELECTION_TIMEOUT_MIN_MS=1000 KVORUM_ELECTION_TIMEOUT_MAX_MS=2000 bench/applications/run \
    --kvorum "$target/checked/kvorum" --systems proxy --networks delayed --rounds 1 --seconds 0.1 \
    --loads web,bullmq-add,celery,django,locks,queue,script,set,get,serial >/dev/null

  step "deployment files"
  PATH="$deployment/bin:$PATH" "$venv/bin/python" tests/deployment/run --kvorum "$target/checked/kvorum"
}

check_cache_libraries() {
  install_cache_libraries
  install_spread_libraries
  build_checked

  step "the manual's table of cache libraries"
  tests/applications/spread_libraries --kvorum "$target/checked/kvorum" --python "$applications/bin/python"

  step "a site's cache, sessions, tasks and locks on three limited nodes"
  "$applications/bin/python" tests/applications/whole_site.py --kvorum "$target/checked/kvorum"
}
