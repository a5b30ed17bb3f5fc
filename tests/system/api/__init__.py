"""Tests of the HTTP API. Real Kafka clients and the command line are the reference."""
