# At a tag such as v0.4.0, runs the tests, builds the packages and the image for x86-64 and ARM, and attaches them to a
# draft release.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  tests:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    # Not in a container, whose root may not make the namespaces and mounts that some tests make as root.
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    env:
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install 1.95 --profile minimal
      - name: Run the tests that do not depend on speed
        # Without CI=true, so that tests which need root or another server are skipped. `.ci/long` runs those.
        run: |
          unset CI
          cargo +1.95 test --locked --profile checked --no-fail-fast
          cargo +1.95 test --locked --profile checked --no-fail-fast -- --ignored ::ci_

  packages:
    needs: tests
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The oldest Debian that the packages support, because they need a glibc at least as new as this one.
    container: rust:1.95-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - name: Check that the tag is the crate's version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install the tools
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update
          apt-get install --yes --no-install-recommends debhelper python3-venv redis-tools
          rustup component add llvm-tools
      - run: conf/package/build
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.runner }}
          path: target/packages/

  image:
    needs: packages
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v5
        with:
          name: packages-${{ matrix.runner }}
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
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ matrix.runner }}
          path: kvorum-*-image.tar.gz

  release:
    needs: image
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          merge-multiple: true
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum kvorum* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." kvorum* SHA256SUMS
