"""Checks that no change of a file undoes a simultaneous one in another mount."""

import os

from checks import FIRST, SECOND, assert_equal
from threads import at_once

ROUNDS = 10


def write(path, byte, offsets):
    """Opens or creates a file, and stores a byte at each offset."""
    file = os.open(path, os.O_WRONLY | os.O_CREAT)
    for offset in offsets:
        os.pwrite(file, byte, offset)
        os.fsync(file)
    os.close(file)


def assert_content(name, content):
    for mount in [FIRST, SECOND]:
        assert_equal((mount / name).read_bytes(), content)


# Both mounts create one name, and get the same file.
for name in map(str, range(ROUNDS)):
    at_once(lambda: write(FIRST / name, b"a", [0]), lambda: write(SECOND / name, b"b", [1]))
    assert_content(name, b"ab")

# Both write every other byte of one page.
(FIRST / "mixed").touch()
at_once(
    lambda: write(FIRST / "mixed", b"a", range(0, 2 * ROUNDS, 2)),
    lambda: write(SECOND / "mixed", b"b", range(1, 2 * ROUNDS, 2)),
)
assert_content("mixed", b"ab" * ROUNDS)


def change_all_but_the_bytes():
    """Changes a file's mode and times, and extends it."""
    file = os.open(SECOND / "changed", os.O_WRONLY)
    for size in range(1, ROUNDS + 1):
        os.fchmod(file, 0o600 + size)
        os.utime(file, (size, size))
        os.posix_fallocate(file, 0, size)
    os.close(file)


(FIRST / "changed").touch()
at_once(lambda: write(FIRST / "changed", b"a", range(2 * ROUNDS)), change_all_but_the_bytes)
assert_content("changed", b"a" * 2 * ROUNDS)
assert_equal(os.stat(FIRST / "changed").st_mode & 0o777, 0o600 + ROUNDS)
