"""Queues direct requests with io_submit(2)."""

import ctypes
import mmap
import os
import platform
import struct

from checks import assert_equal

BLOCK = 4096
QUEUE_MAX = 2048
READ, WRITE = 0, 1
IO_SETUP, IO_SUBMIT, IO_GETEVENTS = (206, 209, 208) if platform.machine() == "x86_64" else (0, 2, 4)

syscall = ctypes.CDLL(None).syscall
context = ctypes.c_ulong()
assert_equal(syscall(IO_SETUP, QUEUE_MAX, ctypes.byref(context)), 0)


def submit(file, opcode, memory, flags=0):
    """Submits one request for each block of `memory`, and returns their number."""
    start = ctypes.addressof(ctypes.c_char.from_buffer(memory))
    requests = [
        ctypes.create_string_buffer(struct.pack("QIiHhIQQq16x", 0, 0, flags, opcode, 0, file, start + at, BLOCK, at))
        for at in range(0, len(memory), BLOCK)
    ]
    addresses = (ctypes.c_void_p * len(requests))(*map(ctypes.addressof, requests))
    assert_equal(syscall(IO_SUBMIT, context, ctypes.c_long(len(requests)), addresses), len(requests))
    return len(requests)


def run_queue(file, opcode, memory, flags=0):
    """Like `submit`, but waits for all requests."""
    count = submit(file, opcode, memory, flags)
    events = ctypes.create_string_buffer(32 * count)
    assert_equal(syscall(IO_GETEVENTS, context, ctypes.c_long(count), ctypes.c_long(count), events, None), count)
    assert_equal([event[2] for event in struct.iter_unpack("QQqq", events)], [BLOCK] * count)


def random_memory(length):
    memory = mmap.mmap(-1, length)
    memory[:] = os.urandom(length)
    return memory
