"""Whoever gets a lock sees the mapped pages, whatever happens to a name that ends in -shm."""

import mmap
import os
from fcntl import LOCK_EX, LOCK_NB, LOCK_SH, LOCK_UN, lockf

from checks import FIRST, SECOND, assert_equal

IN_USE = 128


def create(name):
    """Creates a file, and opens it in the second mount."""
    with open(FIRST / name, "wb") as file:
        file.write(b"old")
        file.flush()
        os.fsync(file.fileno())
    return os.open(SECOND / name, os.O_RDWR)


def edit(writer):
    """Changes a mapping as SQLite does, and keeps a shared lock. Unmapping would flush it."""
    mapping = mmap.mmap(writer, 3)
    lockf(writer, LOCK_SH, 1, IN_USE)
    lockf(writer, LOCK_EX, 1, 0)
    mapping[:] = b"new"
    lockf(writer, LOCK_UN, 1, 0)
    mappings.append(mapping)


def check(reader):
    lockf(reader, LOCK_EX | LOCK_NB, 1, 0)
    assert_equal(os.pread(reader, 3, 0), b"new")


mappings = []

# The last unlock stores the pages, even if the file has been renamed.
for name, new_name in [("a-shm", "b-shm"), ("c-shm", "c")]:
    reader = create(name)
    writer = os.open(FIRST / name, os.O_RDWR)
    edit(writer)
    os.rename(FIRST / name, FIRST / new_name)
    lockf(writer, LOCK_UN, 1, IN_USE)
    check(reader)

# The cluster knows the file by another of its names.
reader = create("z")
os.link(FIRST / "z", FIRST / "d-shm")
edit(os.open(FIRST / "d-shm", os.O_RDWR))
check(reader)

# The first mount has not noticed a rename.
reader = create("e-shm")
writer = os.open(FIRST / "e-shm", os.O_RDWR)
os.rename(SECOND / "e-shm", SECOND / "e")
edit(writer)
check(reader)
