"""Checks that a rename and an exchange replace a name atomically for readers in another mount."""

import ctypes
import errno
import os

from checks import FIRST, SECOND, assert_equal
from threads import during

AT_FDCWD = -100
RENAME_EXCHANGE = 2
COPIES = 1000

published_version = 0


def exchange(first, second):
    renameat2 = ctypes.CDLL(None).renameat2
    assert_equal(renameat2(AT_FDCWD, bytes(first), AT_FDCWD, bytes(second), RENAME_EXCHANGE), 0)


def publish():
    """Replaces `f` with one version after the other. Each repeats its number."""
    global published_version
    for version in range(1, 31):
        temporary = FIRST / f"new-{version}"
        temporary.write_bytes(bytes([version]) * COPIES)
        replace = os.rename if version % 2 else exchange
        replace(temporary, FIRST / "f")
        published_version = version


def check_content(minimum):
    content = (SECOND / "f").read_bytes()
    assert_equal(content, content[:1] * COPIES)
    assert content[0] >= minimum, f"version {content[0]} after {minimum}"


def check_size(_):
    assert_equal(os.stat(SECOND / "f").st_size, COPIES)


def run(check):
    """Runs a check. Linux restarts a call only once, so two replacements during it can fail it."""
    minimum = published_version
    try:
        check(minimum)
    except OSError as error:
        if error.errno != errno.ESTALE or published_version == minimum:
            raise


(FIRST / "f").write_bytes(bytes(COPIES))
during(publish, lambda: run(check_content), lambda: run(check_size))
