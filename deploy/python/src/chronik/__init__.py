"""Runs Chronik, a Kafka-compatible broker, for the duration of a test."""

from chronik._cluster import Cluster, StartupError

__all__ = ["Cluster", "StartupError"]
