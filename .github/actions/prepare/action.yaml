name: Prepare for the checks
description: >
  Installs what the scripts in .ci expect, and defines `as-root COMMAND...`. The checks need root for network
  namespaces, mounts and cgroups.

runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version: "3.11"
    - uses: actions/setup-node@v5
      with:
        node-version: 26
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - name: Install Rust
      shell: bash
      run: |
        rustup toolchain install 1.100 --profile minimal --component clippy,rustfmt --target aarch64-unknown-linux-gnu
        echo RUSTUP_TOOLCHAIN=1.100 >>"$GITHUB_ENV"
    - name: Make a cgroup for the tests' memory and processor limits
      if: runner.environment == 'github-hosted'
      shell: bash
      run: |
        sudo mkdir /sys/fs/cgroup/kvorum-test
        echo "+memory +cpu" | sudo tee /sys/fs/cgroup/kvorum-test/cgroup.subtree_control
        echo KVORUM_TEST_CGROUP=/sys/fs/cgroup/kvorum-test >>"$GITHUB_ENV"
    - name: Define as-root
      shell: bash
      run: |
        install -D /dev/stdin "$RUNNER_TEMP/bin/as-root" <<'END'
        #!/bin/sh
        exec sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" "$@"
        END
        echo "$RUNNER_TEMP/bin" >>"$GITHUB_PATH"
        # The work tree belongs to the runner's user, and git would refuse it to root.
        git config --global --add safe.directory "$PWD"
