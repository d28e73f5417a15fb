# Runs the pieces of `.ci/long` every week, each on a machine of its own and with a fresh seed. One job builds the
# executables for all of them.
#
# The pieces for Kubernetes, the image, the packages and cgroup v2 need Debian 12, and the first two also cgroup v1, which
# GitHub's machines lack. They run only if the repository's variable DEBIAN_RUNNER has the label of such a machine,
# which builds for itself, because it has another path and an older glibc.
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
              kubernetes | packages | cgroup2) runner="$DEBIAN_RUNNER" ;;
              *) runner=ubuntu-24.04 ;;
            esac
            if [ -z "$runner" ]; then echo "::warning::$piece is left out, because DEBIAN_RUNNER is not set"; continue; fi
            jq --null-input --arg piece "$piece" --arg runner "$runner" '{$piece, $runner}' >>matrix
          done <pieces
          echo "pieces=$(jq --slurp --compact-output . matrix)" >>"$GITHUB_OUTPUT"

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      # An archive, because an artifact does not keep the modes of its files.
      - run: .ci/piece pack executables.tar
      - uses: actions/upload-artifact@v7
        with:
          name: executables
          path: executables.tar
          retention-days: 3

  piece:
    needs: [list, build]
    name: ${{ matrix.piece }}
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.list.outputs.pieces) }}
    runs-on: ${{ matrix.runner }}
    # A piece here also installs its programs, and some pieces build other releases or for other targets.
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          # Earlier releases are built from their commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - if: runner.environment == 'github-hosted'
        uses: actions/download-artifact@v8
        with:
          name: executables
      - if: runner.environment == 'github-hosted'
        name: Unpack the executables
        run: |
          tar --extract --file executables.tar
          rm executables.tar
          echo CI_PREBUILT=true >>"$GITHUB_ENV"
      - name: Run the piece
        env:
          PIECE: ${{ matrix.piece }}
        run: as-root .ci/long "$PIECE"
      - name: Give the work tree back to the runner's user
        if: always() && runner.environment == 'self-hosted'
        run: sudo chown -R "$(id -u):$(id -g)" .
