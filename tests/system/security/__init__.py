"""Security tests. See README.md."""
