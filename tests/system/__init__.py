"""Tests that run real Chronik processes with real clients. See README.md."""
