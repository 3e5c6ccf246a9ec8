# A tag vX.Y.Z publishes the packages as a release and the image to the repository's container registry.
# A run by hand builds and checks them, and publishes nothing.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: 1.100.1
  CARGO_INCREMENTAL: 0

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - name: The tag names the version
        if: github.event_name == 'push'
        run: test "$GITHUB_REF_NAME" = "v$(cargo pkgid hypercache | sed 's/.*[#@]//')"
      - name: Put conda on the path
        run: echo "$CONDA/condabin" >> "$GITHUB_PATH"
      - run: sudo apt-get update -q && sudo apt-get install -q -y valgrind
      - run: cargo xtask ci --pinned
      - run: cargo clean && cargo xtask check-release

  full:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # The scenarios need root, Debian's packages, and network namespaces of their own.
    container:
      image: rust:1.100.1-bookworm
      options: --privileged
      volumes: ["/usr/share/miniconda:/usr/share/miniconda"]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - name: Put conda on the path
        run: echo /usr/share/miniconda/condabin >> "$GITHUB_PATH"
      - name: Let root read the history, which has the previous release
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: cargo xtask test --full

  packages:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    # The packages need the glibc that they were built with, so they are built on Debian 12.
    container:
      image: rust:1.100.1-bookworm
      # buildah mounts file systems.
      options: --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo xtask dist --check
      - uses: actions/upload-artifact@v5
        with:
          name: ${{ matrix.runner }}
          path: target/packages/hypercache*
          if-no-files-found: error

  # Nothing is published for macOS, so this job reports and does not hold up a release.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo run --locked --package hypercache -- demo --once

  publish:
    if: github.event_name == 'push'
    needs: [test, full, packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v6
        with:
          merge-multiple: true
      - name: Push the image
        run: |
          buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<< "$GH_TOKEN"
          buildah manifest create release
          for archive in *.oci.tar; do
            buildah manifest add release "oci-archive:$archive"
          done
          buildah manifest push --all release "docker://ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}"
      - name: Create the release
        run: |
          sha256sum hypercache* > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes hypercache* SHA256SUMS
