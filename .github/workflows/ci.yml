name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

jobs:
  unprivileged:
    name: Linux, without root
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo xtask test
      - if: failure()
        uses: ./.github/actions/upload-logs
        with:
          name: logs-unprivileged

  full:
    name: Linux, all tests
    runs-on: ubuntu-24.04
    # The container image is built from the APT sources of the machine, which must therefore be Debian. The tests that
    # mount file systems or create namespaces are skipped without privileges.
    container:
      image: rust:1-bookworm
      options: --privileged --init --volume /dev:/dev
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install
      # The container runs as root, but the runner's user owns the checkout.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install --yes python3-venv
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run
      - if: failure()
        uses: ./.github/actions/upload-logs
        with:
          name: logs-full

  macos:
    name: macOS
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo build --locked
      - run: cargo test --locked --no-fail-fast

  minimum-rust:
    name: Minimum Rust version
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Check the workspace with the rust-version from Cargo.toml
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal
          cargo "+$version" check --locked --workspace --all-targets

  # The nightly and release workflows check advisories, so that a new advisory does not fail unrelated pull requests.
  dependencies:
    name: Licenses, bans and sources
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo install --locked cargo-deny@0.20.2
      - run: cargo deny --locked --workspace check licenses bans sources

  workflows:
    name: Workflow syntax
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
