apiVersion: v2
name: chronik
description: A cluster of Chronik, a Kafka-compatible broker
type: application
version: 0.1.0
appVersion: 0.1.0
# The pods read their ordinal from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
