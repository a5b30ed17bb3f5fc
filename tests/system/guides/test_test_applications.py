"""Follows the guide to testing applications. `system/examples` runs the projects that it names."""

import json

from system.harness.process import wait_until
from system.harness.programs import require


def test_guide(guide):
    require("jq")
    for text, nodes in (("chronik start", 1), ("chronik up", 3)):
        program = guide.start(text)
        (line,) = wait_until("the ready line is printed", program.output.lines, check=program.assert_running)
        assert len(json.loads(line)["nodes"]) == nodes
        program.stop()
    guide.terminal.environment |= {"PYTHONPATH": "deploy/python/src", "PYTHONDONTWRITEBYTECODE": "1"}
