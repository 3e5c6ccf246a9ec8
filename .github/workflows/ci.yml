# Runs `cargo xtask ci` with the pinned compiler, which counts instructions and allows no warning, and with the latest one.
name: ci

on:
  push:
    branches: ["**"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        include:
          - toolchain: 1.100.1
            options: --pinned
          - toolchain: stable
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      RUSTUP_TOOLCHAIN: ${{ matrix.toolchain }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - name: Put conda on the path
        run: echo "$CONDA/condabin" >> "$GITHUB_PATH"
      - run: sudo apt-get update -q && sudo apt-get install -q -y valgrind
      - run: .ci/run ${{ matrix.options }}

  # The README's two commands, as a user without root on a machine with only Rust and a C compiler.
  readme:
    strategy:
      fail-fast: false
      matrix:
        command: [cargo run --release -- demo --once, cargo xtask test]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:slim-bookworm
      # This user owns the runner's workspace.
      options: --user 1001
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: ${{ matrix.command }}
