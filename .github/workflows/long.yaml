# Runs the pieces of `.ci/long` every week, each on a machine of its own.
#
# The pieces for Kubernetes, the image, the packages and cgroup v2 need Debian 12, and the first two also cgroup v1, which
# GitHub's machines lack. They run only if the repository's variable DEBIAN_RUNNER has the label of such a machine.
name: Long checks

on:
  schedule:
    - cron: "17 1 * * 6"
  workflow_dispatch:
    inputs:
      names:
        description: Pieces or groups, separated by spaces. Empty for all.

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      pieces: ${{ steps.list.outputs.pieces }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        name: Give each piece a machine
        shell: bash
        env:
          NAMES: ${{ inputs.names }}
          DEBIAN_RUNNER: ${{ vars.DEBIAN_RUNNER }}
        run: |
          read -r -a names <<<"$NAMES"
          .ci/long list "${names[@]}" >pieces
          while read -r piece; do
            case "$piece" in
              kubernetes-* | image | packages | cgroup2) runner="$DEBIAN_RUNNER" ;;
              *) runner=ubuntu-24.04 ;;
            esac
            if [ -z "$runner" ]; then echo "::warning::$piece is left out, because DEBIAN_RUNNER is not set"; continue; fi
            jq --null-input --arg piece "$piece" --arg runner "$runner" '{$piece, $runner}' >>matrix
          done <pieces
          echo "pieces=$(jq --slurp --compact-output . matrix)" >>"$GITHUB_OUTPUT"

  piece:
    needs: list
    name: ${{ matrix.piece }}
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.list.outputs.pieces) }}
    runs-on: ${{ matrix.runner }}
    # A piece here also installs its programs and compiles from nothing.
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          # Earlier releases are built from their commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: rustup toolchain install 1.95 --profile minimal --component clippy --target aarch64-unknown-linux-gnu
      - name: Make a cgroup for the tests' memory and processor limits
        if: runner.environment == 'github-hosted'
        run: |
          sudo mkdir /sys/fs/cgroup/kvorum-test
          echo "+memory +cpu" | sudo tee /sys/fs/cgroup/kvorum-test/cgroup.subtree_control
          echo KVORUM_TEST_CGROUP=/sys/fs/cgroup/kvorum-test >>"$GITHUB_ENV"
      - name: Run the piece
        env:
          PIECE: ${{ matrix.piece }}
          RUSTUP_TOOLCHAIN: "1.95"
        # As root, for network namespaces, mounts and cgroups.
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/long "$PIECE"
      - name: Give the work tree back to the runner's user
        if: always() && runner.environment == 'self-hosted'
        run: sudo chown -R "$(id -u):$(id -g)" .
