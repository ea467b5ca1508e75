"""Linux truncates a file after a failed direct write. That must remove no data."""

import ctypes
import errno
import mmap
import os

from checks import FIRST, PREFIX, SECOND, assert_equal, assert_fails, dfs

MIB = 1 << 20

(FIRST / "q").mkdir()
dfs("quota", f"{PREFIX}/q", "--bytes", "4MiB")

# The quota has space for no part of the small write, and for some parts of the large one.
for length, other_bytes in ((MIB, 7 * MIB // 2), (6 * MIB, MIB)):
    (FIRST / "q/f").write_bytes(b"start")
    other = os.open(SECOND / "q/f", os.O_WRONLY)
    file = os.open(FIRST / "q/f", os.O_WRONLY | os.O_DIRECT)
    content = b"start" + b"x" * other_bytes
    os.pwrite(other, content[5:], 5)
    os.close(other)

    assert_fails(errno.EDQUOT, os.pwrite, file, mmap.mmap(-1, length), 8 * MIB)
    os.close(file)
    stored = (SECOND / "q/f").read_bytes()
    assert stored.startswith(content), f"{len(stored)} of {len(content)} bytes remain"

# The mount never sees a write from an invalid address, but gets its truncation.
(FIRST / "q/f").write_bytes(b"start")
file = os.open(FIRST / "q/f", os.O_WRONLY | os.O_DIRECT)
with open(SECOND / "q/f", "ab") as other:
    other.write(b" and more")
libc = ctypes.CDLL(None, use_errno=True)
written = libc.pwrite(file, ctypes.c_void_p(4096), ctypes.c_size_t(4096), ctypes.c_long(MIB))
assert_equal((written, ctypes.get_errno()), (-1, errno.EFAULT))
os.close(file)
assert_equal((SECOND / "q/f").read_bytes(), b"start and more")

# An appender's own truncation is neither refused nor skipped.
(FIRST / "q/f").write_bytes(b"start")
other = os.open(SECOND / "q/f", os.O_WRONLY | os.O_APPEND)
file = os.open(FIRST / "q/f", os.O_WRONLY | os.O_APPEND)
os.write(other, b"x" * (7 * MIB // 2))
os.close(other)
assert_fails(errno.EDQUOT, os.write, file, bytes(MIB))
os.ftruncate(file, 5)
os.close(file)
assert_equal((SECOND / "q/f").read_bytes(), b"start")
