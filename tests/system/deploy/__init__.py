"""Tests of the Compose files and the Helm chart. README.md describes what is real and what is emulated."""
