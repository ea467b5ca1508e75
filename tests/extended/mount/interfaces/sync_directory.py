"""Checks that `fsync` of a directory stores the name of a new, open file."""

import errno
import os

from checks import FIRST, SECOND, assert_equal, assert_fails

(FIRST / "d").mkdir()
file = os.open(FIRST / "d/new", os.O_CREAT | os.O_WRONLY)
os.write(file, b"bytes")

directory = os.open(FIRST / "d", os.O_RDONLY)
os.fsync(directory)
assert_fails(errno.ENOTEMPTY, os.rmdir, SECOND / "d")

# The file can have the largest extended attribute that Linux allows.
value = b"x" * 65536
os.setxattr(FIRST / "d/new", "user.large", value)
assert_equal(os.getxattr(SECOND / "d/new", "user.large"), value)
