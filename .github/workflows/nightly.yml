name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: nightly

jobs:
  long-tests:
    name: Long tests with random seeds
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo xtask setup
      # The tests that mount file systems or create network namespaces are skipped without root. The step's timeout is
      # shorter than the job's, so that the logs of a hanging test are still uploaded.
      - run: sudo --preserve-env env "HOME=$HOME" "PATH=$PATH" cargo xtask nightly
        timeout-minutes: 300
      - if: failure()
        uses: ./.github/actions/upload-logs
        with:
          name: logs-nightly

  advisories:
    name: Security advisories
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo install --locked cargo-deny@0.20.2
      - run: cargo deny --locked --workspace check advisories
