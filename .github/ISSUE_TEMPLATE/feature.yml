name: Feature request
description: Propose a new feature, or request a Kafka feature that Chronik lacks.
labels: [enhancement]
body:
  - type: textarea
    id: problem
    attributes:
      label: Problem
      description: What are you trying to do, and what prevents it? Describe your workaround, if you have one.
    validations:
      required: true
  - type: textarea
    id: proposal
    attributes:
      label: Proposal
      description: If Apache Kafka has this feature, name the KIP, API or setting.
