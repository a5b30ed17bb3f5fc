"""A load of verifiable records, and the checker for it. The kill and chaos suites share them."""
