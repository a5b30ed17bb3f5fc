"""Connection floods. See README.md."""
