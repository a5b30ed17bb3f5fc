"""Runs the commands of every guide. README.md describes how to test a new guide."""
