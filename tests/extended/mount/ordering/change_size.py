"""Checks that resizing a file never undoes another mount's later change."""

import os

from checks import FIRST, SECOND, assert_equal


def check_later_write(name, old_content=None, flags=0, size=None):
    """Truncates a file in the first mount, and then writes in both mounts."""
    if old_content:
        (FIRST / name).write_bytes(old_content)

    first = os.open(FIRST / name, os.O_WRONLY | os.O_CREAT | flags)
    if size:
        os.ftruncate(first, size)

    second = os.open(SECOND / name, os.O_WRONLY | os.O_CREAT)
    os.pwrite(second, b"BBBB", 4)
    os.close(second)

    os.pwrite(first, b"AAAA", 0)
    os.close(first)
    assert_equal((SECOND / name).read_bytes(), b"AAAABBBB")


check_later_write("old", old_content=b"old content", flags=os.O_TRUNC)
check_later_write("new", flags=os.O_TRUNC)
check_later_write("cut", old_content=b"old content", size=2)
check_later_write("sized", size=2)

# Growing a file does not undo a later truncation either.
file = os.open(FIRST / "old", os.O_WRONLY)
os.posix_fallocate(file, 0, 100)
os.truncate(SECOND / "old", 2)
os.close(file)
assert_equal((SECOND / "old").read_bytes(), b"AA")
