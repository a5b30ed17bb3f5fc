"""Single-node fault tests. See README.md."""
