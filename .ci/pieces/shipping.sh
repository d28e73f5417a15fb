# The pieces for the ways in which Kvorum is installed: Kubernetes, the image, the packages and `cargo install`.

SHIPPED="conf Dockerfile Cargo.lock *Cargo.toml docs/operate/deployment.md"

subject="$SHIPPED" piece kubernetes check_kubernetes 6
subject="$SHIPPED" piece packages check_packages
subject="$SHIPPED" piece install check_install

# Usage: check_kubernetes COUNT; runs one of COUNT shares of the scenarios.
check_kubernetes() {
  local scenarios
  scenarios="$(PYTHONPATH=tests/kubernetes python3 -Bc 'import main; print(*main.SCENARIOS, sep="\n")' |
    share "$1" | paste -sd ,)"
  # A release build, because the test limits the pauses that clients see.
  build_release
  step "the chart and the manifests on a real Kubernetes: $scenarios"
  tests/kubernetes/run --kvorum "$target/release/kvorum" --only "$scenarios"
}

check_image() {
  local program
  step "the image, built by Buildah and run by Podman"
  for program in runc buildah podman mmdebstrap; do need "$program" "$program" --no-install-recommends; done
  tests/image/run
}

check_packages() {
  local built packages previous="${VERSIONS[-1]}"
  need dh debhelper --no-install-recommends
  need lintian lintian --no-install-recommends
  need mmdebstrap mmdebstrap --no-install-recommends
  build_release
  build_earlier "$previous"
  step "the Debian package and the tarball, on machines with a real systemd"
  # Not into target/packages, which may hold those of a release.
  built="$(CARGO_TARGET_DIR="$target/ci-packages" conf/package/build "$target/release/kvorum")"
  mapfile -t packages <<<"$built"
  "$venv/bin/python" tests/deployment/packages "${packages[@]}" --previous "$target/release-$previous/kvorum" \
    --root "$target/ci-debian"
  check_image
}

check_install() {
  local crate folder patches=() first_write="$PWD/tests/deployment/first-write"
  work="$(mktemp -d)"
  trap 'rm -rf "$work"' EXIT
  cargo package --quiet --workspace --no-verify --allow-dirty --target-dir "$work"
  # A repository of its own, so that changes that are not committed yet are installed too.
  git init --quiet "$work/repository"
  git --git-dir "$work/repository/.git" --work-tree . add --all
  git -C "$work/repository" -c user.name=test -c user.email=test@localhost commit --quiet --message "The work tree"
  # Outside the repository, whose .cargo/config.toml a user does not have.
  cd "$work"
  export CARGO_TARGET_DIR="$target/install"

  step "cargo install, from the packaged crates"
  mkdir crates
  for crate in package/*.crate; do tar -xzf "$crate" -C crates; done
  # The inner crates come from their packages, as if those were published.
  for folder in "$work"/crates/kvorum-[a-z]*; do
    crate="${folder##*/}"
    patches+=(--config "patch.crates-io.${crate%%-[0-9]*}.path='$folder'")
  done
  # Unoptimised, to save time.
  cargo install --quiet --debug --root crate --path crates/kvorum-[0-9]* "${patches[@]}"
  PATH="$work/crate/bin:$PATH" "$first_write" 7580

  step "cargo install, from a git URL"
  cargo install --quiet --debug --root git --git "file://$work/repository" kvorum
  PATH="$work/git/bin:$PATH" "$first_write" 7580
}
