# The part of a release that runs once for each processor: the quick tests, the packages, the swarm and the image.
name: One architecture

on:
  workflow_call:
    inputs:
      runner:
        type: string
        required: true

permissions:
  contents: read

jobs:
  tests:
    # Not in a container, whose root may not make the namespaces and mounts that some tests make as root.
    runs-on: ${{ inputs.runner }}
    timeout-minutes: 120
    env:
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install 1.100 --profile minimal
      - name: Run the tests that do not depend on speed
        # Without CI=true, so that tests which need root or another server are skipped. The gate runs those.
        run: |
          unset CI
          cargo +1.100 test --locked --profile checked --no-fail-fast
          cargo +1.100 test --locked --profile checked --no-fail-fast -- --ignored ::ci_

  packages:
    needs: tests
    runs-on: ${{ inputs.runner }}
    # The oldest Debian that the packages support, because they need a glibc at least as new as this one.
    container: rust:1.100-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - name: Check that the tag is the crate's version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install the tools
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update
          apt-get install --yes --no-install-recommends debhelper python3-venv redis-tools
          rustup component add llvm-tools
      - run: conf/package/build
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ inputs.runner }}
          path: target/packages/

  swarm:
    needs: packages
    runs-on: ${{ inputs.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - uses: actions/download-artifact@v8
        with:
          name: packages-${{ inputs.runner }}
          path: target/packages
      - name: Run the swarm on the packages' binary
        # That binary is built with other optimisations than the binaries of all other checks.
        run: |
          tar -xzf target/packages/*.tar.gz -C target/packages --strip-components 2 --wildcards '*/bin/kvorum'
          KVORUM_SWARM_BINARY="$PWD/target/packages/kvorum" as-root .ci/gate swarm

  image:
    needs: packages
    runs-on: ${{ inputs.runner }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v8
        with:
          name: packages-${{ inputs.runner }}
          path: packages
      - name: Build the image around the packages' binary
        # A build context with the name of the Dockerfile's stage `build` takes that stage's place.
        run: |
          version="${GITHUB_REF_NAME#v}"
          mkdir -p built/source/target/dist
          tar -xzf packages/*.tar.gz -C built/source/target/dist --strip-components 2 --wildcards '*/bin/kvorum'
          tar -xzf packages/*.tar.gz -C built/source --strip-components 4 --wildcards '*/third-party-licences'
          docker build --build-context build=built --tag "kvorum:$version" .
          docker run --rm "kvorum:$version" --version
          docker save --output image.tar "kvorum:$version"
          gzip <image.tar >"kvorum-$version-$(uname -m)-image.tar.gz"
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ inputs.runner }}
          path: kvorum-*-image.tar.gz
