"""Checks that a write stops at a quota, and returns the true byte count."""

import errno
import os

from checks import FIRST, PREFIX, assert_fails, dfs

MIB = 1 << 20

content = os.urandom(12 * MIB)
(FIRST / "f").write_bytes(b"old")
dfs("quota", PREFIX, "--bytes", "6MiB")

file = os.open(FIRST / "f", os.O_WRONLY | os.O_TRUNC)
count = os.write(file, content)
assert 4 * MIB < count <= 6 * MIB, count
assert_fails(errno.EDQUOT, os.write, file, content[count:])
os.close(file)

assert (FIRST / "f").read_bytes() == content[:count]
