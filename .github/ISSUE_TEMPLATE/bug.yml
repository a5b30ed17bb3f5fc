name: Bug
description: Chronik crashes, loses data or does not behave as documented.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >-
        Do not report a vulnerability here. Follow `SECURITY.md` instead. `docs/limitations.md` lists the known defects.
  - type: input
    id: version
    attributes:
      label: Version and platform
      description: The output of `chronik --version`, the operating system, and how you installed Chronik.
    validations:
      required: true
  - type: textarea
    id: behavior
    attributes:
      label: Actual and expected behavior
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: >-
        Include the number of nodes, and the name and version of the client. If one of Chronik's tests failed, include
        the command and the seed.
    validations:
      required: true
  - type: textarea
    id: logs
    attributes:
      label: Settings and logs
      description: >-
        The output of `chronik config show` with the node's flags and environment, and the log of each affected node.
        Remove passwords, keys and join tokens.
      render: text
