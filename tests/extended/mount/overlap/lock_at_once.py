"""Checks that a counter stays exact if two mounts increment it under each kind of lock."""

import fcntl
import os
import struct

from checks import FIRST, SECOND, assert_equal
from threads import at_once

INCREMENTS = 8


def lock_description(file, operation):
    """Like `flock`, with an open file description lock."""
    kind = fcntl.F_WRLCK if operation == fcntl.LOCK_EX else fcntl.F_UNLCK
    fcntl.fcntl(file, fcntl.F_OFD_SETLKW, struct.pack("hhqqi4x", kind, os.SEEK_SET, 0, 0, 0))


def increment(path, lock):
    file = os.open(path, os.O_RDWR)
    for _ in range(INCREMENTS):
        lock(file, fcntl.LOCK_EX)
        os.pwrite(file, bytes([os.pread(file, 1, 0)[0] + 1]), 0)
        lock(file, fcntl.LOCK_UN)
    os.close(file)


for lock in [fcntl.flock, fcntl.lockf, lock_description]:
    name = lock.__name__
    (FIRST / name).write_bytes(bytes(1))
    at_once(lambda: increment(FIRST / name, lock), lambda: increment(SECOND / name, lock))
    assert_equal((name, (FIRST / name).read_bytes()[0]), (name, 2 * INCREMENTS))
