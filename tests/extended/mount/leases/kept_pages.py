"""A program's own write leaves its other pages cached, and hides no change."""

import ctypes
import mmap
import os

from checks import FIRST, SECOND, assert_equal

SIZE = 4 << 20
LAST_PAGE = SIZE - mmap.PAGESIZE

(SECOND / "f").write_bytes(b"a" * SIZE)
file = os.open(FIRST / "f", os.O_RDWR)
mapping = mmap.mmap(file, SIZE, access=mmap.ACCESS_COPY)
kernel_mtime = os.fstat(file).st_mtime_ns


def write_and_read():
    assert_equal(os.pread(file, 1, LAST_PAGE), b"a")
    os.pwrite(file, b"b", 0)
    os.fsync(file)
    assert_equal(os.pread(file, 2, 0), b"ba")


def is_last_page_cached():
    state = ctypes.c_ubyte()
    page = ctypes.byref(ctypes.c_char.from_buffer(mapping, LAST_PAGE))
    assert_equal(ctypes.CDLL(None).mincore(page, ctypes.c_size_t(1), ctypes.byref(state)), 0)
    return state.value & 1


write_and_read()
assert is_last_page_cached()

# So do `stat` and `open`, although programs see the new mtime.
mtime = (SECOND / "f").stat().st_mtime_ns
assert mtime != kernel_mtime
assert_equal(os.fstat(file).st_mtime_ns, mtime)
assert_equal((FIRST / "f").stat().st_mtime_ns, mtime)
os.close(os.open(FIRST / "f", os.O_RDONLY))
assert is_last_page_cached()

# Another machine's change shows even if it restores the mtime that the kernel still has.
write_and_read()
(SECOND / "f").write_bytes(b"c" * SIZE)
os.utime(SECOND / "f", ns=(1, kernel_mtime))
(FIRST / "f").stat()
assert_equal(os.pread(file, 1, LAST_PAGE), b"c")
