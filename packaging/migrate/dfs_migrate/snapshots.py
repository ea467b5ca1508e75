"""Takes the old cluster's snapshots again: copies each one to its directory, oldest first."""

import os
import re
from collections.abc import Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass

from .program import ALREADY_EXISTS, Program, is_within, note, path_of, remote
from .sides import Sides
from .tree import Trees, find_directory, make_directories


@dataclass(frozen=True)
class Snapshot:
    directory: str
    name: str
    time: str
    # Who took it. A scheduled snapshot has nobody.
    user: str | None
    is_held: bool

    @property
    def path(self) -> str:
        return os.path.join(self.directory, ".snapshots", self.name)

    @property
    def is_mirrors(self) -> bool:
        """True for the snapshots with which a mirror tracks its rounds."""
        return re.fullmatch(r"mirror-\d+", self.name) is not None


def read(program: Program) -> list[Snapshot]:
    """Returns all snapshots. Those of one directory are in the order in which they were taken."""
    return [
        Snapshot(path_of(root["directory"]), info["name"], info["time"], info["by"], info["held"])
        for root in program.objects("snapshot", "list")
        for info in root["snapshots"]
    ]


def planned(sides: Sides) -> list[Snapshot]:
    """Returns the snapshots that existed at the first run, unless they have expired since."""
    paths = set(sides.state.get("plan", "snapshots"))
    return [snapshot for snapshot in read(sides.old) if snapshot.path in paths]


def in_order(snapshots: list[Snapshot], old_mount: str) -> list[Snapshot]:
    """Sorts by time, so that each snapshot differs little from the one before it.

    A directory with snapshots cannot be removed. If it had another name in a snapshot of a parent,
    all its own snapshots therefore follow that one.
    """
    times: dict[Snapshot, str] = {}
    earliest: dict[str, str] = {}
    for snapshot in sorted(snapshots, key=lambda snapshot: len(snapshot.directory)):
        directory = snapshot.directory
        if directory not in earliest:
            lacking = [
                time
                for outer, time in times.items()
                if is_within(directory, outer.directory)
                and not find_directory(
                    os.path.join(old_mount, outer.path), directory[len(outer.directory) :]
                )
            ]
            earliest[directory] = max(lacking, default="")
        earliest[directory] = times[snapshot] = max(earliest[directory], snapshot.time)
    return sorted(times, key=lambda snapshot: times[snapshot])


def mounted(sides: Sides, program: Program, snapshot: Snapshot) -> AbstractContextManager[str]:
    """Mounts one snapshot. Only then do its files have their original inode numbers."""
    return program.mounted(sides.state.directory / f"{program.side}-snapshot", snapshot.path)


def copy(sides: Sides, granted: set[str], users: set[str]) -> None:
    """Takes the missing snapshots. `granted` are the directories with grants."""
    present = {snapshot.path for snapshot in read(sides.new)}
    for snapshot in in_order(planned(sides), sides.old_mount):
        if snapshot.path in present:
            continue
        note(f"copying the snapshot {snapshot.path}")

        make_directories(sides.new_mount, snapshot.directory)
        with mounted(sides, sides.old, snapshot) as source:
            trees = Trees(sides.state, source, os.path.join(sides.new_mount, snapshot.directory))
            trees.copy(snapshot=os.path.join(sides.new_mount, snapshot.path))
            for directory in granted:
                mark(sides, snapshot, source, directory)

        author = [f"--by={snapshot.user}"] if snapshot.user in users else []
        arguments = [remote(snapshot.directory), snapshot.name, f"--taken={snapshot.time}"]
        sides.new.run("snapshot", "create", *arguments, *author, done=ALREADY_EXISTS)


def mark(sides: Sides, snapshot: Snapshot, source: str, directory: str) -> None:
    """Lets a subdirectory's grants apply to its files in the next snapshot.

    They do so only if it had some grant when the snapshot was taken. A directory that merely had
    the same name stays closed.
    """
    if directory == snapshot.directory or not is_within(directory, snapshot.directory):
        return
    then = find_directory(source, directory[len(snapshot.directory) :])
    now = find_directory(sides.old_mount, directory)
    if not then or not now or then.st_ino != now.st_ino:
        return

    inode = os.lstat(os.path.join(sides.new_mount, directory)).st_ino
    if sides.state.get("marked", inode) != sides.helper:
        sides.new.run("grant", remote(directory), "--user", sides.helper, "--allow", "list")
        sides.state.put("marked", inode, sides.helper)


def hold(sides: Sides) -> None:
    for snapshot in planned(sides):
        if snapshot.is_held:
            sides.new.run("snapshot", "hold", remote(snapshot.directory), snapshot.name)


def differences(sides: Sides) -> Iterator[str]:
    copies = {snapshot.path: snapshot for snapshot in read(sides.new)}
    for snapshot in planned(sides):
        twin = copies.get(snapshot.path)
        if not twin:
            yield f"{snapshot.path}: only in the old cluster"
            continue
        facts = [(one.time[:19], one.is_held, one.user is None) for one in (snapshot, twin)]
        if facts[0] != facts[1]:
            yield f"{snapshot.path}: the time, the hold or the schedule differs"

        note(f"comparing the snapshot {snapshot.path}")
        with mounted(sides, sides.old, snapshot) as old, mounted(sides, sides.new, twin) as new:
            for line in Trees(sides.state, old, new).differences():
                yield f"{snapshot.path}/{line}"
