"""Checks that changing attributes never undoes another mount's change."""

import os

from checks import FIRST, SECOND, assert_equal

# The second mount's mode and time win, although the first one closes later.
(FIRST / "old").touch()
for name in ["old", "new"]:
    writer = os.open(FIRST / name, os.O_WRONLY | os.O_CREAT)
    os.write(writer, b"secret")
    os.chmod(FIRST / name, 0o666)
    os.chmod(SECOND / name, 0o600)

    os.write(writer, b"more")
    os.utime(writer, (1, 1))
    os.utime(SECOND / name, (2, 2))
    os.close(writer)

    stat = os.stat(SECOND / name)
    assert_equal(stat.st_mode & 0o777, 0o600)
    assert_equal(stat.st_mtime, 2)
    assert_equal(stat.st_size, 10)

# Changing only the group keeps the owner that the second mount has set.
if os.getuid() == 0:
    (FIRST / "directory").mkdir()
    for name in ["old", "directory"]:
        file = os.open(FIRST / name, os.O_RDONLY)
        os.fchown(file, 1, 1)
        os.chown(SECOND / name, 2, -1)
        os.fchown(file, -1, 3)

        # The reply to `fchown` has refreshed the cached attributes.
        stat = os.fstat(file)
        assert_equal((stat.st_uid, stat.st_gid), (2, 3))
