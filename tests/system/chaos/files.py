"""Reads, corrupts and restores the files of a stopped node."""

import os
import random
import re
import shutil
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

HEADER_BYTES = 61
"""The size of a record batch header."""
UNJOURNALED_BYTES = 140_000
"""The size of a value that is too large for the journal, so that its segment is flushed before it is acknowledged."""
UNCHECKED_FIELDS = {"base offset": 7, "length": 11, "leader epoch": 15}
"""The position of the lowest byte of each batch header field that the CRC does not cover."""


@dataclass(frozen=True)
class Corruption:
    """Flips `bit` of the byte at `position`, or truncates `file` there. Without a position, deletes the file."""

    file: Path
    position: int | None = None
    bit: int | None = None

    def apply(self) -> None:
        if self.position is None:
            self.file.unlink()
        elif self.bit is None:
            os.truncate(self.file, self.position)
        else:
            with self.file.open("r+b") as file:
                (byte,) = os.pread(file.fileno(), 1, self.position)
                os.pwrite(file.fileno(), bytes([byte ^ 1 << self.bit]), self.position)


def batch_ranges(segment: bytes) -> list[range]:
    """Returns the positions of each complete batch in a segment."""
    position, ranges = 0, []
    while position + HEADER_BYTES <= len(segment):
        end = position + 12 + int.from_bytes(segment[position + 8 : position + 12])
        if not position + HEADER_BYTES <= end <= len(segment):
            break
        ranges.append(range(position, end))
        position = end
    return ranges


def flip_in_batch(segment: Path, index: int) -> None:
    """Flips a bit in the records of the batch with the given index."""
    records = batch_ranges(segment.read_bytes())[index][HEADER_BYTES:]
    Corruption(segment, records[len(records) // 2], 0).apply()


def corruptions(directory: Path, seed: int) -> dict[str, Corruption]:
    """Returns every corruption of every file below `directory`, by a name such as `orders-0/#2.log: deleted`."""
    return {
        f"{name}: {kind}": corruption
        for name, file in files_by_name(directory).items()
        for kind, corruption in corruptions_of(file, random.Random(f"{seed} {name}"))
    }


def files_by_name(directory: Path) -> dict[str, Path]:
    """Finds all files. Offsets in names differ between runs, so they are replaced by `#1`, `#2` or `#last`."""
    similar = defaultdict(list)
    for file in sorted(path for path in directory.rglob("*") if path.is_file()):
        similar[re.sub(r"\d{20}(-\d+)?", "#", f"{file.relative_to(directory)}")].append(file)
    return {
        pattern.replace("#", "#last" if file is files[-1] else f"#{number}"): file
        for pattern, files in similar.items()
        for number, file in enumerate(files, 1)
    }


def corruptions_of(file: Path, rng: random.Random) -> Iterator[tuple[str, Corruption]]:
    data = file.read_bytes()
    yield "deleted", Corruption(file)
    if not data:
        return
    yield "emptied", Corruption(file, 0)
    if file.suffix == ".log" and (batches := batch_ranges(data)):
        middle = batches[len(batches) // 2]
        for which, batch in {"first": batches[0], "middle": middle, "last": batches[-1]}.items():
            yield f"bit flip in the {which} batch", Corruption(file, rng.choice(batch[HEADER_BYTES:]), rng.randrange(8))
        for field, position in UNCHECKED_FIELDS.items():
            yield f"bit flip in a batch's {field}", Corruption(file, middle[position], 0)
        yield "truncated inside a batch", Corruption(file, rng.choice(middle[1:]))
        if len(batches) > 1:
            yield "truncated at a batch boundary", Corruption(file, middle.start)
        return
    yield "bit flip", Corruption(file, rng.randrange(len(data)), rng.randrange(8))
    if len(data) > 1:
        yield "truncated", Corruption(file, rng.randrange(1, len(data)))
    if re.fullmatch(rb"[ -~\n]+", data):
        # These changes usually leave a text file well-formed, which a random change rarely does.
        values = list(re.finditer(rb"(?m)[^ =:\n]+$", data))
        for number, value in enumerate(values, 1):
            yield f"bit flip in value {number}", Corruption(file, value.start(), 0)
        if last_line := data.rfind(b"\n", 0, -1) + 1:
            yield "truncated at a line boundary", Corruption(file, last_line)


class SavedDirectory:
    """The contents of a stopped node's data directory, to which the directory can be rolled back.

    Like the rollback of a disk snapshot, `restore` brings back the same inodes, so that the node cannot recognize the
    files as copies. A hard link keeps each inode alive if the node deletes or replaces the file.
    """

    def __init__(self, directory: Path):
        self.directory = directory
        self.links, self.copies = directory.with_suffix(".links"), directory.with_suffix(".copies")
        shutil.copytree(directory, self.links, copy_function=os.link)
        shutil.copytree(directory, self.copies)

    def restore(self) -> None:
        for path in sorted(self.directory.rglob("*"), reverse=True):
            if not path.is_dir():
                path.unlink()
            elif not (self.copies / path.relative_to(self.directory)).is_dir():
                path.rmdir()
        shutil.copytree(self.links, self.directory, copy_function=self.restore_file, dirs_exist_ok=True)

    def restore_file(self, link: str, target: str) -> None:
        copy = self.copies / Path(link).relative_to(self.links)
        if len({(status.st_size, status.st_mtime_ns) for status in (os.stat(link), copy.stat())}) > 1:
            shutil.copy2(copy, link)
        os.link(link, target)
