"""Linux sends no fsync after a queued write with O_DSYNC, and all parts of a large one at once."""

import ctypes
import fcntl
import mmap
import os
import platform
import struct

from checks import FIRST, SECOND, assert_equal

BLOCK = 4096
QUEUE = 16
MIB = 1 << 20
READ, WRITE = 0, 1
IO_SETUP, IO_SUBMIT, IO_GETEVENTS = (206, 209, 208) if platform.machine() == "x86_64" else (0, 2, 4)

syscall = ctypes.CDLL(None).syscall
context = ctypes.c_ulong()
assert_equal(syscall(IO_SETUP, QUEUE, ctypes.byref(context)), 0)


def run_queue(file, opcode, memory, flags=0):
    """Submits one request for each block of `memory` with io_submit(2), and waits for all."""
    start = ctypes.addressof(ctypes.c_char.from_buffer(memory))
    requests = [
        ctypes.create_string_buffer(struct.pack("QIiHhIQQq16x", 0, 0, flags, opcode, 0, file, start + at, BLOCK, at))
        for at in range(0, QUEUE * BLOCK, BLOCK)
    ]
    addresses = (ctypes.c_void_p * QUEUE)(*map(ctypes.addressof, requests))
    count = ctypes.c_long(QUEUE)
    assert_equal(syscall(IO_SUBMIT, context, count, addresses), QUEUE)

    events = ctypes.create_string_buffer(32 * QUEUE)
    assert_equal(syscall(IO_GETEVENTS, context, count, count, events, None), QUEUE)
    assert_equal([event[2] for event in struct.iter_unpack("QQqq", events)], [BLOCK] * QUEUE)


def random_memory(length):
    memory = mmap.mmap(-1, length)
    memory[:] = os.urandom(length)
    return memory


(FIRST / "image").write_bytes(bytes(QUEUE * BLOCK))
reader = os.open(SECOND / "image", os.O_RDONLY | os.O_DIRECT)

# Another mount sees the writes only if they are stored. The writer stays open.
for open_flags, request_flags in ((os.O_RDWR | os.O_DSYNC, 0), (os.O_WRONLY, os.RWF_DSYNC)):
    written, read = random_memory(QUEUE * BLOCK), random_memory(QUEUE * BLOCK)
    run_queue(os.open(FIRST / "image", open_flags | os.O_DIRECT), WRITE, written, request_flags)
    run_queue(reader, READ, read)
    assert read[:] == written[:], "the writes are not stored"

# The parts of an append keep their order.
(FIRST / "log").write_bytes(b"start")
log = os.open(FIRST / "log", os.O_WRONLY)
fcntl.fcntl(log, fcntl.F_SETFL, os.O_APPEND | os.O_DIRECT)
appended = random_memory(12 * MIB)
assert_equal(os.write(log, appended), len(appended))
os.close(log)
assert (SECOND / "log").read_bytes() == b"start" + appended[:], "the append is out of order"
