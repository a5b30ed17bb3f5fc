# Creates a draft release. docs/internals/releasing.md describes the steps before and after it.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}

jobs:
  build:
    name: Build and test the release files
    runs-on: ubuntu-24.04
    # The image's base system comes from the APT sources of the build machine, which must therefore be Debian. The tests
    # of the release files need privileges to create namespaces.
    container:
      image: rust:1-bookworm
      options: --privileged --init
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # The container runs as root, but the runner's user owns the checkout.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Check the tag against Cargo.toml and CHANGELOG.md
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but the version in Cargo.toml is $version."
            exit 1
          fi
          mkdir -p target
          awk -v version="$version" '/^## / { inside = ($2 == version); next } inside' CHANGELOG.md > target/notes.md
          if ! grep --quiet '[^[:space:]]' target/notes.md; then
            echo "::error::CHANGELOG.md has no entries under the heading '## $version - YYYY-MM-DD'."
            exit 1
          fi
      - run: rustup toolchain install
      - run: rustup target add aarch64-unknown-linux-gnu
      - run: cargo install --locked cargo-deny@0.20.2
      - run: cargo deny --locked --workspace check
      - run: cargo xtask setup
      - run: cargo xtask dist
        env:
          # Fail instead of releasing a file that this machine cannot test.
          CHRONIK_NO_SKIPS: "1"
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: target/packages
          if-no-files-found: error
      - uses: actions/upload-artifact@v7
        with:
          name: notes
          path: target/notes.md

  # This job is separate so that the build scripts of dependencies never run with write access to the repository.
  draft:
    name: Create the draft release
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
      - name: Create the draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag \
            --title "Chronik ${GITHUB_REF_NAME#v}" --notes-file notes/notes.md
