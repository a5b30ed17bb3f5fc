"""Prints the figures of a measurement, and stores them for the tables that `cargo xtask docs` writes."""

import json
import os
import platform
import re
import time
from pathlib import Path

from system.harness.process import TESTS, run

DATA = TESTS.parent / "docs/data"


class Figures:
    """The results of one run. `command` repeats the run, and `rounds` is the number of values behind a median."""

    def __init__(self, command: str, rounds: int):
        run_entry = {"type": "run", "date": time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime()), "commit": commit()}
        load = " ".join(f"{average:.2f}" for average in os.getloadavg())
        self.entries: list[dict[str, object]] = [
            run_entry | {"command": command, "machine": machine(), "load": load, "rounds": rounds}
        ]

    def add(self, label: str, result: str, goal: str = "", is_met: bool = True) -> None:
        goal_text = goal if is_met else f"{goal} (missed)"
        print(f"{label}: {result}" + (f"; goal: {goal_text}" if goal else ""), flush=True)
        self.entries.append({"type": "figure", "label": label, "result": result, "goal": goal_text})
        if goal:
            self.entries.append({"type": "goal", "met": is_met})

    def record(self, name: str) -> None:
        lines = (json.dumps(entry, separators=(",", ":")) + "\n" for entry in self.entries)
        (DATA / f"{name}.jsonl").write_text("".join(lines))
        print(f"stored in docs/data/{name}.jsonl; run `cargo xtask docs` to update docs/results.md")


def commit() -> str:
    head = run("git", "rev-parse", "--short=12", "HEAD", cwd=TESTS).strip()
    changes = run("git", "status", "--porcelain", "--untracked-files=no", ":!docs/data", cwd=TESTS.parent)
    return f"{head} with uncommitted changes" if changes else head


def machine() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"{model[1] if model else 'unknown CPU'}, {os.cpu_count()} cores, {gib:.0f} GiB, Linux {platform.release()}"
