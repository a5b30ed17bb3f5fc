"""Fails if a guide has commands that no test runs."""

import importlib
import inspect
from pathlib import Path

import pytest

from system.guides import page

pytestmark = pytest.mark.quick


@pytest.mark.parametrize("module", page.guides())
def test_guide_with_commands_has_a_test(module):
    if list(page.commands(page.guides()[module])):
        assert Path(__file__).with_stem(module).exists(), f"add {module}.py, as the README in this directory describes"
        functions = vars(importlib.import_module(f"system.guides.{module}"))
        tests = [function for name, function in functions.items() if name.startswith("test_")]
        assert any("guide" in inspect.signature(test).parameters for test in tests), "no test uses the fixture `guide`"
