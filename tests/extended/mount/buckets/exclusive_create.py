"""Two mounts create the same names with O_EXCL in a bucket with versioning."""

import errno
import os

from checks import SECOND, assert_equal, assert_fails


def create(path, mode=0o644):
    return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)


# The name is taken from the `open` on. The file keeps its inode number and its last mode.
lock = create("lock", 0o444)
assert_fails(errno.EEXIST, create, SECOND / "lock")
assert_fails(errno.EEXIST, os.mkdir, SECOND / "lock")
number = os.fstat(lock).st_ino
os.write(lock, b"first")
os.fchmod(lock, 0o750)
os.close(lock)
status = os.stat(SECOND / "lock")
assert_equal((status.st_ino, status.st_mode & 0o7777), (number, 0o750))

os.close(create("empty"))

# Removing an open lock file frees its name.
lock = create("released")
os.unlink("released")
other_lock = create(SECOND / "released")
os.close(lock)
os.unlink(SECOND / "released")
os.close(other_lock)

# A lock that another machine has broken does not replace the next one.
lock = create("broken")
os.write(lock, b"first")
os.unlink(SECOND / "broken")
other_lock = create(SECOND / "broken")
assert_fails(errno.ESTALE, os.close, lock)
os.write(other_lock, b"second")
os.close(other_lock)
