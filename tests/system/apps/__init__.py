"""Application tests. See README.md."""
