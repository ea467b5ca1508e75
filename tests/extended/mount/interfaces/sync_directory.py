"""Checks that `fsync` of a directory stores the open files below it."""

import errno
import os

from checks import FIRST, SECOND, assert_equal, assert_fails

(FIRST / "d").mkdir()
file = os.open(FIRST / "d/new", os.O_CREAT | os.O_WRONLY)
os.write(file, b"bytes")

directory = os.open(FIRST / "d", os.O_RDONLY)
os.fsync(directory)
assert_fails(errno.ENOTEMPTY, os.rmdir, SECOND / "d")

# Writes to an existing file are stored too, at any depth.
os.pwrite(file, b"B", 0)
os.fsync(os.open(FIRST, os.O_RDONLY))
assert_equal((SECOND / "d/new").read_bytes(), b"Bytes")

# The file can have the largest extended attribute that Linux allows.
value = b"x" * 65536
os.setxattr(FIRST / "d/new", "user.large", value)
assert_equal(os.getxattr(SECOND / "d/new", "user.large"), value)
