"""Another machine takes the space that `fallocate` has found, and then the cluster stops."""

import ctypes
import errno
import mmap
import os

from checks import FIRST, PREFIX, SECOND, assert_equal, assert_fails, dfs

SIZE = 600 << 10
KEEP_SIZE = 1

(FIRST / "q").mkdir()
dfs("quota", f"{PREFIX}/q", "--bytes", "1MiB")
written, mapped, outside = (
    os.open(FIRST / name, os.O_RDWR | os.O_CREAT) for name in ("q/written", "q/mapped", "outside")
)
for file in (written, mapped):
    os.posix_fallocate(file, 0, SIZE // 2)
    os.fsync(file)
(SECOND / "q/other").write_bytes(b"x" * (900 << 10))


def write_durably() -> None:
    assert_equal(os.write(written, b"x" * (SIZE // 2)), SIZE // 2)
    os.fsync(written)


assert_fails(errno.EDQUOT, write_durably)
with mmap.mmap(mapped, SIZE // 2) as pages:
    pages[:] = b"x" * len(pages)
    assert_fails(errno.EDQUOT, pages.flush)

os.fsync(outside)
dfs("cluster", "kill", "metadata-1", "--dir", os.environ["DFS_CLUSTER"])
libc = ctypes.CDLL(None, use_errno=True)
assert_equal(libc.fallocate64(outside, KEEP_SIZE, ctypes.c_int64(0), ctypes.c_int64(SIZE)), -1)
assert_equal(ctypes.get_errno(), errno.EIO)
