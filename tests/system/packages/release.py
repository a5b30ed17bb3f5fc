"""The release files under test, and their installation instructions."""

import os
import platform
import re
import textwrap
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

import pytest

from system.harness.process import TESTS

DEBIAN_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
DOCUMENTED_VERSION = "0.1.0"


@dataclass(frozen=True)
class Release:
    """The files of one version and architecture."""

    directory: Path
    version: str
    arch: str

    @staticmethod
    def find(directory: Path) -> list["Release"]:
        matches = (re.fullmatch(r"chronik-(.+)-linux-(\w+)\.tar\.gz", path.name) for path in directory.glob("*"))
        return [Release(directory, *found) for found in sorted((match[1], match[2]) for match in matches if match)]

    @property
    def is_native(self) -> bool:
        return self.arch == platform.machine()

    @property
    def tarball(self) -> Path:
        return self.directory / f"chronik-{self.version}-linux-{self.arch}.tar.gz"

    @property
    def deb(self) -> Path:
        (path,) = self.directory.glob(f"chronik_*_{DEBIAN_ARCHITECTURES[self.arch]}.deb")
        return path

    @property
    def image(self) -> Path:
        return self.directory / f"chronik-{self.version}-image-{self.arch}.tar"

    @property
    def wheel(self) -> Path:
        (path,) = self.directory.glob(f"chronik-*_{self.arch}.whl")
        return path

    def instructions(self, heading: str, language: str = "sh") -> list[str]:
        """Returns the code blocks in a section of docs/install.md, adapted to this version and architecture."""
        page = (TESTS.parent / "docs" / "install.md").read_text()
        section = page.split(f"\n## {heading}\n")[1].split("\n## ")[0]
        section = re.sub(r"chronik_\S+\.deb", self.deb.name, section)
        section = re.sub(r"chronik-\S+\.whl", self.wheel.name, section)
        section = section.replace(DOCUMENTED_VERSION, self.version).replace("x86_64", self.arch)
        return [textwrap.dedent(block).strip() for block in re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)]


def unavailable(reason: str) -> NoReturn:
    """Skips a test that this machine cannot run. With $CHRONIK_NO_SKIPS, which a release sets, the test fails."""
    if os.environ.get("CHRONIK_NO_SKIPS"):
        pytest.fail(reason, pytrace=False)
    pytest.skip(reason)
