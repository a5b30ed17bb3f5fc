"""The bank test: exactly-once transfers while nodes and clients fail."""
