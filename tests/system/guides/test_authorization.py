"""Follows the authorization guide."""

from system.guides import page


def test_guide(guide, hosts):
    hosts.start_secured_cluster()
    profile = guide.terminal.home / "alice.properties"
    profile.touch(0o600)
    profile.write_text(next(text for text in page.blocks(page.DOCS / "guides/authentication.md") if '"alice"' in text))
    guide.terminal.run("echo a-long-password | chronik user add alice; cp secure/ca.crt .")

    guide.run("--profile ./alice.properties", status=1)
    guide.run("chronik acl list", retry=True)
    guide.terminal.wait_for("echo hello | chronik produce orders --profile ./alice.properties")
    assert '"event":"denied","principal":"User:alice"' in guide.run("__audit")
    guide.run("chronik quota list", retry=True)
