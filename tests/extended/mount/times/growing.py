"""The first mount writes files, and the second one sees their mtimes move before the bytes arrive.

The Rust test cannot keep these files open: each program that another test starts would close them.
"""

import os
import tempfile
import time
from pathlib import Path

from checks import FIRST, SECOND, assert_equal

DIRECTORY = Path(tempfile.mkdtemp(dir=FIRST)).name
DEADLINE = time.monotonic() + 100


def create(name):
    file = os.open(FIRST / DIRECTORY / name, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    os.fsync(file)
    return file


def observe(name):
    status = os.stat(SECOND / DIRECTORY / name)
    return status.st_size, status.st_mtime_ns


def pause(condition):
    assert time.monotonic() < DEADLINE, f"not in time: {condition}"
    time.sleep(0.1)


def check_steady_writers():
    files = {name: create(name) for name in "abcd"}
    last_seen = {name: observe(name) for name in files}
    unmoved_names = set(files)
    while unmoved_names:
        pause("each mtime moves while the size stays")
        for name, file in files.items():
            os.write(file, b"more")
            size, mtime = observe(name)
            last_size, last_mtime = last_seen[name]
            if size == last_size and mtime > last_mtime:
                unmoved_names.discard(name)
            last_seen[name] = (size, mtime)

    # Like `cp -p`, set the time before closing the file.
    os.utime(files["a"], ns=(1000, 1000))
    write_time = os.fstat(files["b"]).st_mtime_ns
    for file in files.values():
        os.fsync(file)
    assert_equal(observe("a")[1], 1000)
    assert_equal(observe("b")[1], write_time)


def check_late_store():
    """The stored mtime is that of the write, which `make` needs. The ctime is that of the store."""
    file = create("late")
    os.write(file, b"once")
    write_time = os.fstat(file).st_mtime_ns
    while (seen := observe("late"))[1] <= write_time and seen[0] == 0:
        pause("the mtime passes the write")
    os.close(file)

    status = os.stat(SECOND / DIRECTORY / "late")
    assert_equal(status.st_mtime_ns, write_time)
    assert status.st_ctime_ns > max(seen[1], write_time + 10**9)


def moves_after_foreign_chmod():
    """Returns true if the mtime of a paused writer's file moves before its write is stored."""
    file = create("paused")
    os.write(file, b"once")
    os.chmod(SECOND / DIRECTORY / "paused", 0o600)

    first_seen = observe("paused")
    while (seen := observe("paused")) == first_seen and seen[0] == 0:
        pause("the file changes")
    os.close(file)
    return seen[0] == 0


check_steady_writers()
check_late_store()

# On a busy machine, the write can be stored first.
while not moves_after_foreign_chmod():
    pause("the mtime moves after another machine's chmod")
