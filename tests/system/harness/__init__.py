"""The code that the test suites share: nodes, networks, disks, child processes and raw connections."""
