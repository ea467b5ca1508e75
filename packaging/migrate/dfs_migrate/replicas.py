"""Carries the number of replicas of directories and files."""

import os
from collections.abc import Iterator

from .program import Json, Program, in_parallel, note, remote
from .sides import Sides
from .tree import find_directory


def count_of(program: Program, directory: str) -> int:
    return int(program.object("stat", remote(directory))["replication"])


def scan(sides: Sides, default: int) -> dict[str, int]:
    """Returns the directories whose count is not their parent's, parents first.

    No command lists them, so each directory is asked for its count.
    """
    note("reading the replica count of each directory")
    settings = {}
    level = {"": default}
    while level:
        children = [
            os.path.join(parent, child.name)
            for parent in level
            for child in os.scandir(os.path.join(sides.old_mount, parent))
            if child.is_dir(follow_symlinks=False) and child.name != sides.scratch
        ]
        counts = dict(zip(children, in_parallel(lambda path: count_of(sides.old, path), children)))
        for path, count in counts.items():
            if count != level[os.path.dirname(path)]:
                settings[path] = count
        level = counts
    return settings


def set_count(sides: Sides, path: str, count: int) -> None:
    sides.new.run("replication", f"--name={path}", f"--copies={count}", "--force")


def copy_directories(sides: Sides, settings: dict[str, int]) -> None:
    """Sets the count of those directories that exist, and of all that is in them."""
    for path, count in settings.items():
        if find_directory(sides.new_mount, path) and count_of(sides.new, path) != count:
            set_count(sides, path, count)


def differing_files(sides: Sides) -> Iterator[tuple[str, Json, bool]]:
    """Yields each old file without a copy of the same count, and whether it has any copy."""
    sides.state.clear("replicas")
    for path, file in sides.new.files():
        sides.state.put("replicas", path, file["replication"])
    for path, file in sides.old.files():
        if (count := sides.state.get("replicas", path)) != file["replication"]:
            yield path, file, count is not None


def copy_files(sides: Sides) -> None:
    files = ((path, file["replication"]) for path, file, exists in differing_files(sides) if exists)
    list(in_parallel(lambda file: set_count(sides, *file), files))


def differences(sides: Sides, settings: dict[str, int]) -> Iterator[str]:
    for path, count in settings.items():
        if not find_directory(sides.new_mount, path) or count_of(sides.new, path) != count:
            yield f"{path}: new files do not get {count} copies"
    # The listings also show a file that a mount does not.
    for path, file, exists in differing_files(sides):
        count = file["replication"]
        yield f"{path}: does not have {count} copies" if exists else f"{path}: not listed"
