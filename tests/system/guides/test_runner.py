"""Checks that the runner notices a guide that is wrong."""

import contextlib
from pathlib import Path

import pytest

from system.guides.runner import Guide
from system.harness.terminal import Terminal

pytestmark = pytest.mark.quick


def follow(work: Path, text: str) -> None:
    (work / "page.md").write_text(text)
    with contextlib.ExitStack() as cleanup:
        Guide(work / "page.md", Terminal(work / "home", work, cleanup)).run_to_end()


@pytest.mark.parametrize(
    "text",
    [
        "```sh\nexport A=b; mkdir c; cd c\n```\n\n```console\n$ echo $A ${PWD##*/}\nb c\n```\n",
        "1. Step\n\n   ```console\n   $ echo lag \\\n     12 of many\n   lag   3 of ...\n   ```\n",
        "<!-- not run: it needs Docker -->\n```sh\nfalse\n```\n",
    ],
)
def test_correct_guide_passes(work, text):
    follow(work, text)


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("```sh\nfalse && true\n```\n", "exited with status 1"),
        ("```sh\nfalse | true\ntrue\n```\n", "exited with status 1"),
        ("```python\nraise SystemExit(3)\n```\n", "exited with status 3"),
        ("```sh\necho up\n```\n\n```text\nfenced\n```\n", "did not print"),
        ("```console\n$ true\n$ echo up\nfenced\n```\n", "did not print"),
        ("<!-- not run: -->\n```sh\nfalse\n```\n", "exited with status 1"),
        ("```bash\ntrue\n```\n", "expected sh"),
    ],
)
def test_wrong_guide_fails(work, text, error):
    with pytest.raises((AssertionError, ValueError), match=error):
        follow(work, text)
