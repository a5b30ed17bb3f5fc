"""Follows the guide that collects a debug bundle, while one node is down."""

import re


def test_guide(guide, hosts):
    hosts.start_cluster()
    hosts.stop(3)
    # The hosts have neither an SSH server nor a journal.
    guide.terminal.add_command("ssh", f"cat {hosts.node(1).log}")
    (archive,) = re.findall(r"wrote (\S+)", guide.run("chronik debug bundle"))
    guide.run("tar", replace={"chronik-debug-20261227T094501Z.tar.gz": archive})
