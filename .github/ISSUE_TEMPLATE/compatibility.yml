name: Compatibility difference
description: A client or tool behaves differently with Chronik than with Apache Kafka.
labels: [compatibility]
body:
  - type: markdown
    attributes:
      value: "`docs/differences-from-kafka.md` lists the missing features and the deliberate differences."
  - type: input
    id: versions
    attributes:
      label: Broker versions
      description: The output of `chronik --version`, and the version of Apache Kafka that you compared it with.
    validations:
      required: true
  - type: input
    id: client
    attributes:
      label: Client or tool
      description: Its name and version.
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: A short program or command, and the client and broker settings that differ from the defaults.
    validations:
      required: true
  - type: textarea
    id: kafka
    attributes:
      label: Behavior with Apache Kafka
      description: What you observed, or the KIP or documentation that specifies the behavior.
    validations:
      required: true
  - type: textarea
    id: chronik
    attributes:
      label: Behavior with Chronik
      description: Include the error code and the client's debug log, if you have them. Remove passwords and keys.
    validations:
      required: true
