"""Checks that the creator of a new file gains no rights on a file that takes its name first."""

import errno
import os

from checks import SECOND, as_user, assert_equal, assert_fails

ALICE = 4001
BOB = 4002
TEAM = 500

os.chmod(".", 0o1777)


def take_name(name, mode):
    (SECOND / name).write_bytes(b"secret")
    os.chown(SECOND / name, ALICE, TEAM)
    os.chmod(SECOND / name, mode)


# Bob may append to Alice's file through his group, but it does not become his.
with as_user(BOB, [TEAM]):
    writer = os.open("log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    os.write(writer, b" more")
take_name("log", 0o620)
with as_user(BOB, [TEAM]):
    assert_fails(errno.ESTALE, os.fchmod, writer, 0o666)
    assert_fails(errno.EPERM, os.rename, "log", "mine")
    os.close(writer)
assert_equal((SECOND / "log").read_bytes(), b"secret more")
assert_equal(os.stat(SECOND / "log").st_mode & 0o777, 0o620)

# A second handle does not let him read a file that he may only write.
with as_user(BOB):
    writer = os.open("box", os.O_WRONLY | os.O_CREAT)
    reader = os.open("box", os.O_RDONLY)
take_name("box", 0o622)
assert_fails(errno.EACCES, os.fsync, writer)
