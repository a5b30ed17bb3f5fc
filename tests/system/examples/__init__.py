"""Tests of the projects in `examples/` and of the guide that shows them."""
