"""Checks fcntl(2) record locks between two mounts.

Runs in one mount, and finds the other one in `$OTHER`. Expects a file `f` with
the line "old". The steps depend on the locks that earlier steps have left.
"""

import errno
import mmap
import os
import struct
from collections import namedtuple
from fcntl import (
    F_GETLK,
    F_OFD_SETLK,
    F_RDLCK,
    F_SETLK,
    F_SETLKW,
    F_UNLCK,
    F_WRLCK,
    fcntl,
)
from threading import Thread

SECOND_PATH = os.environ["OTHER"] + "/f"

# The fields and the layout of `struct flock`.
Lock = namedtuple("Lock", ["kind", "whence", "start", "length", "pid"])
LOCK_LAYOUT = struct.Struct("hhqqi")


def request(file, command, kind, start, length):
    """Calls `fcntl`, and returns its `Lock`. Length 0 means "to the end"."""
    argument = LOCK_LAYOUT.pack(kind, os.SEEK_SET, start, length, 0)
    return Lock(*LOCK_LAYOUT.unpack(fcntl(file, command, argument)))


def try_lock(file, kind, start, length, command=F_SETLK):
    """Locks or unlocks a range. Returns false if another lock conflicts."""
    try:
        request(file, command, kind, start, length)
    except BlockingIOError:
        return False
    return True


def wait_deadlocks(file, offset):
    """Waits to lock one byte. Returns true if that fails with EDEADLK."""
    try:
        request(file, F_SETLKW, F_WRLCK, offset, 1)
    except OSError as error:
        return error.errno == errno.EDEADLK
    return False


first = os.open("f", os.O_RDWR)
second = os.open(SECOND_PATH, os.O_RDWR)
assert os.pread(second, 9, 0) == b"old\n"

# Split a lock into three ranges: exclusive, unlocked and shared.
assert try_lock(first, F_WRLCK, 0, 30)
assert try_lock(first, F_UNLCK, 10, 10)
assert try_lock(first, F_RDLCK, 20, 10)

# The second mount sees all three.
conflict = request(second, F_GETLK, F_RDLCK, 5, 0)
assert conflict == Lock(F_WRLCK, os.SEEK_SET, start=0, length=10, pid=0)
assert try_lock(second, F_WRLCK, 10, 10)
assert try_lock(second, F_RDLCK, 25, 0)
assert not try_lock(second, F_WRLCK, 29, 1)

# A lock's next holder sees all earlier writes, even those through a mapping.
os.pwrite(first, b"new, longer", 0)
mapping = mmap.mmap(first, 3)
mapping[:] = b"NEW"

waiter = Thread(target=request, args=(second, F_SETLKW, F_RDLCK, 0, 5))
waiter.start()
assert try_lock(first, F_UNLCK, 0, 10)
waiter.join()
assert os.pread(second, 99, 0) == b"NEW, longer"

# A lock of an open file description (OFD) excludes even its own process.
ofd_holder = os.open("f", os.O_RDWR)
os.close(second)
second = os.open(SECOND_PATH, os.O_RDWR)
assert try_lock(ofd_holder, F_WRLCK, 40, 1, F_OFD_SETLK)
assert not try_lock(first, F_WRLCK, 40, 1, F_OFD_SETLK)

# Closing any descriptor releases the process's locks, but not the OFD lock.
os.close(os.open("f", os.O_RDONLY))
assert try_lock(second, F_WRLCK, 20, 10)
assert not try_lock(second, F_WRLCK, 40, 1)

# Closing the holder releases the OFD lock.
os.close(ofd_holder)
request(second, F_SETLKW, F_WRLCK, 40, 1)

# If two processes wait for each other, exactly one of them gets EDEADLK.
request(first, F_SETLK, F_WRLCK, 50, 1)
ready_reader, ready_writer = os.pipe()
if os.fork() == 0:
    request(first, F_SETLK, F_WRLCK, 51, 1)
    os.write(ready_writer, b".")
    os._exit(1 if wait_deadlocks(first, 50) else 0)

os.read(ready_reader, 1)
parent_got_deadlock = wait_deadlocks(first, 51)
os.close(first)

_, child_status = os.wait()
child_got_deadlock = child_status != 0
assert parent_got_deadlock != child_got_deadlock
