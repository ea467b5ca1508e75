"""Carries the trash: creates each deleted file under its former name, and deletes it again.

A file in the trash cannot be read. `undelete` therefore first copies it to a scratch directory,
which leaves the trash as it is, and keeps the file from expiring during the migration.
"""

import hashlib
import itertools
import json
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator

from . import entry
from .program import (
    NOT_FOUND,
    Failure,
    Json,
    Program,
    in_parallel,
    note,
    path_of,
    remote,
)
from .sides import PREFIX, Sides
from .tree import is_directory, remove, status_of

# One process deletes at most this many files.
BATCH_FILES_MAX = 100_000
# Removes the paths on standard input. `rm` would list a directory, which begins a new operation.
REMOVER = r"""
import os, stat, sys
for path in filter(None, sys.stdin.buffer.read().split(b"\0")):
    (os.rmdir if stat.S_ISDIR(os.lstat(path).st_mode) else os.unlink)(path)
"""


def items(program: Program) -> Iterator[Json]:
    """Yields the trash by name. No item expires before its time `expires`."""
    began = time.time()
    for item in program.listing("deleted_files", "--deleted"):
        if not item["name"].startswith(PREFIX):
            yield item | {"expires": began + item["restorable_ms"] / 1000}


def fetch(sides: Sides, program: Program, mount: str, item: Json) -> str | None:
    """Copies a deleted file to the scratch directory. Returns nothing if it has just expired."""
    name = f"{sides.scratch}/{item['revision']}"
    path = os.path.join(mount, name)
    try:
        if not status_of(path):
            program.run("undelete", "--id", item["revision"], "--to", remote(name))
    except Failure as failure:
        if failure.code == NOT_FOUND and time.time() >= item["expires"]:
            return None
        # An earlier attempt, or another name of the same file, was faster.
        if not status_of(path):
            raise
    return path


def open_scratch(sides: Sides, program: Program) -> None:
    """Creates the scratch directory. Users of other shared mounts cannot enter it."""
    with program.mounted(sides.state.directory / "scratch", writes=True) as mount:
        os.makedirs(os.path.join(mount, sides.scratch), 0o700, exist_ok=True)


def drop_scratch(sides: Sides, program: Program, mount: str) -> None:
    scratch = remote(sides.scratch)
    if status_of(os.path.join(mount, sides.scratch)):
        program.run("delete", "--recursive", "--yes", scratch, done=NOT_FOUND)
    # An interrupted run may have only deleted it.
    if next(program.listing("deleted_files", "--deleted", f"--prefix={sides.scratch}/"), None):
        program.run("purge", "--recursive", "--yes", scratch, done=NOT_FOUND)


def rescue(sides: Sides, older_versions: Callable[[str], Counter[str]]) -> None:
    """Saves the old cluster's trash, and records it in the order of deletion.

    The trash also lists a bucket's older versions, and their import lists them again. Only their
    bytes identify them: the null version has no id, and a sparse file's id may not be its revision.
    """
    note("saving the files in the trash")
    open_scratch(sides, sides.old)
    sides.state.clear("trash")

    def save(group: tuple[str, list[tuple[int, Json]]]) -> None:
        path, numbered = group
        versions = older_versions(path)
        for number, item in numbered:
            record = {"path": path, "operation": item["operation"]}
            if item["type"] != "directory":
                copy = fetch(sides, sides.old, sides.old_mount, item)
                if not copy or (item["type"] == "file" and take_version(versions, copy)):
                    continue
                record |= {"inode": item["id"], "revision": item["revision"]}
                record["expires"] = item["expires"]
                record["description"] = entry.describe(copy)
            # The listing has the later removals of a name first, also within one millisecond.
            position = f"{10**15 - item['removed_ms']:016}-{10**12 - number:013}"
            sides.state.put("trash", position, record)

    groups = itertools.groupby(enumerate(items(sides.old)), lambda pair: path_of(pair[1]["name"]))
    list(in_parallel(save, ((path, list(numbered)) for path, numbered in groups)))


def take_version(versions: Counter[str], copy: str) -> bool:
    """Removes one version with the bytes of a file. Returns false if none is left."""
    if not versions.total():
        return False
    with open(copy, "rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    if not versions[digest]:
        return False
    versions[digest] -= 1
    return True


def batches(records: Iterable[Json]) -> Iterator[list[Json]]:
    """Groups the items of each delete operation, as far as they can exist at the same time."""
    for _, operation in itertools.groupby(records, lambda record: record["operation"]):
        batch: list[Json] = []
        files: set[str] = set()
        directories: set[str] = set()
        for record in operation:
            own_files = {record["path"]} if "revision" in record else set()
            own_directories = set(prefixes(record["path"])) - own_files
            collides = own_files & directories or files & (own_files | own_directories)
            if collides or len(batch) >= BATCH_FILES_MAX:
                yield batch
                batch, files, directories = [], set(), set()
            batch.append(record)
            files |= own_files
            directories |= own_directories
        yield batch


def prefixes(path: str) -> Iterator[str]:
    return itertools.accumulate(path.split("/"), os.path.join)


def replay(sides: Sides) -> None:
    """Fills the new cluster's trash, which must be empty."""
    note("filling the trash")
    for batch in batches(record for _, record in sides.state.items("trash")):
        directories: list[str] = []
        for record in batch:
            directories += make_room(sides, record)
        files = [record for record in batch if "revision" in record]
        list(in_parallel(lambda record: create(sides, record), files))

        # The cluster takes the removals by one process for one operation, which `undelete -r`
        # undoes as a whole.
        paths = [record["path"] for record in files] + directories[::-1]
        subprocess.run(
            [sys.executable, "-I", "-c", REMOVER],
            input=b"\0".join(map(os.fsencode, paths)),
            cwd=sides.new_mount,
            check=True,
        )
        put_back(sides)


def make_room(sides: Sides, record: Json) -> list[str]:
    """Moves aside what has taken an item's path. Returns the directories that it had to create."""
    created = []
    for path in prefixes(record["path"]):
        is_file = path == record["path"] and "revision" in record
        target = os.path.join(sides.new_mount, path)
        status = status_of(target)
        if is_directory(status) and not is_file:
            continue

        if status:
            aside = os.path.join(os.path.dirname(path), f"{sides.scratch}-{status.st_ino}")
            sides.state.save("aside", path, aside)
            os.rename(target, os.path.join(sides.new_mount, aside))
        if not is_file:
            # The old program does not show who could enter a deleted directory.
            os.mkdir(target, 0o700)
            if "revision" in record:
                os.chown(target, *map(int, record["description"]["owner"].split(":")))
            created.append(path)
    return created


def create(sides: Sides, record: Json) -> None:
    source = os.path.join(sides.old_mount, sides.scratch, record["revision"])
    relative = sides.state.get("relatives", record["inode"])
    entry.create(source, os.path.join(sides.new_mount, record["path"]), relative)


def put_back(sides: Sides) -> None:
    """Returns the files that were moved aside, also after an interruption."""
    for path, aside in sides.state.items("aside"):
        source, target = (os.path.join(sides.new_mount, name) for name in (aside, path))
        if status_of(source):
            remove(target)
            os.rename(source, target)
    sides.state.clear("aside")


def differences(sides: Sides) -> Iterator[str]:
    """Yields a line for each file that only the old cluster can restore exactly."""
    note("comparing the trash")
    root = os.stat(sides.new_mount)
    open_scratch(sides, sides.new)

    def describe(item: Json) -> tuple[str, str]:
        copy = fetch(sides, sides.new, sides.new_mount, item)
        return fingerprint(path_of(item["name"]), entry.describe(copy) if copy else {})

    try:
        files = (item for item in items(sides.new) if item["type"] != "directory")
        present = Counter(in_parallel(describe, files))
    finally:
        drop_scratch(sides, sides.new, sides.new_mount)
        os.utime(sides.new_mount, ns=(root.st_atime_ns, root.st_mtime_ns))

    for _, record in sides.state.items("trash"):
        # In a long migration, the copy expires too.
        if "revision" in record and record["expires"] > time.time():
            key = fingerprint(record["path"], record["description"])
            present[key] -= 1
            if present[key] < 0:
                yield f"{record['path']}: missing or different in the new cluster's trash"


def fingerprint(path: str, description: Json) -> tuple[str, str]:
    return path, hashlib.sha256(json.dumps(description, sort_keys=True).encode()).hexdigest()
