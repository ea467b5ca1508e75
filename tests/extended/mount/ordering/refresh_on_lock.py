"""Checks that locking one file brings a mount's other open files up to date.

Two mounts take turns to increment a counter, which is kept in three files.
"""

import fcntl
import mmap
import os
from collections import namedtuple

from checks import FIRST, SECOND, assert_equal

# One mount's descriptors. Each field has the name of its file.
Files = namedtuple("Files", ["lock", "read", "mapped", "new"])


def open_files(mount):
    """Opens all files in one mount, and creates the missing ones."""
    flags = os.O_RDWR | os.O_CREAT
    return Files(*[os.open(mount / name, flags) for name in Files._fields])


def assert_counter(text, expected):
    """Asserts the value of a counter. An empty file counts as 0."""
    assert_equal(int(text or 0), expected)


(FIRST / "read").write_bytes(b"00")
(FIRST / "mapped").write_bytes(b"00")
files_by_mount = [open_files(FIRST), open_files(SECOND)]
mappings = [mmap.mmap(files.mapped, 2) for files in files_by_mount]

for count in range(10):
    files = files_by_mount[count % 2]
    mapping = mappings[count % 2]
    fcntl.flock(files.lock, fcntl.LOCK_EX)

    assert_counter(mapping[:], count)
    assert_counter(os.pread(files.read, 2, 0), count)
    assert_counter(os.pread(files.new, 2, 0), count)

    for file in [files.read, files.mapped, files.new]:
        os.pwrite(file, b"%02d" % (count + 1), 0)
    fcntl.flock(files.lock, fcntl.LOCK_UN)
