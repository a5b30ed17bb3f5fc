"""Installs and runs the release files that `cargo xtask dist` builds, with the commands in docs/install.md."""
