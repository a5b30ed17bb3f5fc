"""Compatibility tests with unmodified Kafka clients. `tests/clients/README.md` describes the checks."""
