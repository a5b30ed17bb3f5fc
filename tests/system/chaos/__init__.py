"""Cluster fault tests. See README.md."""
