"""Reads the commands of a Markdown page, and compares their output with the documented output."""

import re
import shlex
import sys
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from system.harness.process import TESTS

DOCS = TESTS.parent / "docs"
BLOCK = re.compile(
    r"(?:^ *<!-- not run: (?P<reason>\w[^>]*?) -->\n+)?^ *```(?P<language>\w*)\n(?P<text>.*?)^ *```\n+",
    re.MULTILINE | re.DOTALL,
)
DATA_LANGUAGES = {"text", "properties", "ini", "json", "yaml", "toml", "promql", "java", "go", "rust", "mermaid"}
"""The languages of blocks that are not commands. Any other unknown language is an error, so no command is missed."""
PROMPT = re.compile(r"^\$ ((?:.*\\\n)*.*)\n", re.MULTILINE)
VARIABLE_VALUES = re.compile(
    r"""
    (?<![\w-])[\w-]{22}(?![\w-])  # a cluster or topic ID
    | [0-9a-f]{16}                # a hash
    | [\d.]+\ (?:[KMGT]i)?B\b     # a size
    | \d+(?:[.,]\d+)*             # a number, a list of node IDs or an IP address
    | (?<!\S)-(?!\S)              # an empty cell
    | (?<!\S)/\S+                 # an absolute path
    | \b(?:true|false)\b          # which node is the controller
    """,
    re.VERBOSE,
)
"""The parts of a command's output that differ from run to run."""


@dataclass(frozen=True)
class Command:
    """A `sh` or `python` block, or one command of a `console` block, as a bash script."""

    location: str
    script: str
    output: str
    """The lines after the prompt of a `console` block, or a `text` block that directly follows another block."""


def guides() -> dict[str, Path]:
    """Returns the guides by the name of their test module."""
    paths = [DOCS / "getting-started.md", *sorted(DOCS.glob("guides/*.md"))]
    return {f"test_{path.stem.replace('-', '_')}": path for path in paths}


def blocks(path: Path) -> list[str]:
    return [textwrap.dedent(match["text"]) for match in BLOCK.finditer(path.read_text())]


def commands(path: Path) -> Iterator[Command]:
    """Yields the commands of a page, except for those in a block that follows `<!-- not run: REASON -->`."""
    page = path.read_text()
    for match in BLOCK.finditer(page):
        language, text = match["language"], textwrap.dedent(match["text"])
        line = page.count("\n", 0, match.start("text"))
        location = f"{path.name}:{line}"
        if match["reason"] or language in DATA_LANGUAGES:
            continue
        following = BLOCK.match(page, match.end())
        output = textwrap.dedent(following["text"]) if following and following["language"] == "text" else ""
        if language == "sh":
            yield Command(location, text.strip(), output)
        elif language == "python":
            yield Command(location, shlex.join([sys.executable, "-c", text]), output)
        elif language == "console" and text.startswith("$ "):
            parts = PROMPT.split(text)[1:]
            yield from (Command(location, script, output) for script, output in zip(parts[::2], parts[1::2]))
        else:
            raise ValueError(f"{location}: expected sh, python, console with a `$ ` prompt, or one of {DATA_LANGUAGES}")


def missing_lines(documented: str, actual: str) -> list[str]:
    """Returns the documented lines that resemble no line of `actual`.

    The order of the lines, their alignment and `VARIABLE_VALUES` may differ, and `...` stands for any text.
    """

    def normalize(line: str) -> str:
        return VARIABLE_VALUES.sub("#", " ".join(line.split()))

    def is_printed(line: str) -> bool:
        pattern = ".*".join(re.escape(normalize(part)) for part in line.split("..."))
        return any(re.fullmatch(pattern, each) for each in printed)

    printed = [normalize(line) for line in actual.split("\n")]
    return [line for line in documented.splitlines() if line.strip() and not is_printed(line)]
