"""A descriptor that appends and reads keeps each append whole, and its reads and mappings agree."""

import ctypes
import fcntl
import mmap
import os
import platform
import struct
import threading
import time

from checks import FIRST, SECOND, assert_equal

FLAGS = os.O_RDWR | os.O_APPEND | os.O_CREAT
RECORD_BYTES = 6000
RECORD_COUNT = 100
KERNEL = tuple(int(part) for part in platform.release().replace("-", ".").split(".")[:2])


def wait_for(read, expected):
    """Waits until `read()` returns `expected`."""
    deadline = time.monotonic() + 60
    while read() != expected:
        assert time.monotonic() < deadline, f"{read()} instead of {expected}"
        time.sleep(0.01)


def append(file, data):
    assert_equal(os.write(file, data), len(data))
    os.fsync(file)


def append_records(mount, letter):
    """Appends records that cross pages, while another thread keeps storing the file."""
    file = os.open(mount / "log", FLAGS)
    directory = os.open(mount, os.O_RDONLY)
    is_done = threading.Event()

    def keep_storing():
        while not is_done.is_set():
            os.fsync(directory)

    storer = threading.Thread(target=keep_storing, daemon=True)
    storer.start()
    for _ in range(RECORD_COUNT):
        os.write(file, letter * RECORD_BYTES)
    is_done.set()
    storer.join()
    os.close(file)


def read_asynchronously(file, offset):
    """Reads with io_submit(2). Linux ends such a read at the size that it has cached."""
    setup, submit, wait = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}[platform.machine()]
    call = ctypes.CDLL(None).syscall
    context = ctypes.c_ulong()
    assert_equal(call(setup, 1, ctypes.byref(context)), 0)

    buffer = ctypes.create_string_buffer(100)
    fields = struct.pack("20xIQQq16x", file, ctypes.addressof(buffer), len(buffer), offset)
    request = ctypes.create_string_buffer(fields)
    requests = ctypes.c_void_p(ctypes.addressof(request))
    one = ctypes.c_long(1)
    assert_equal(call(submit, context, one, ctypes.byref(requests)), 1)

    event = ctypes.create_string_buffer(32)
    assert_equal(call(wait, context, one, one, event, None), 1)
    return buffer.raw[: struct.unpack("16xq8x", event.raw)[0]]


appenders = [
    threading.Thread(target=append_records, args=pair) for pair in [(FIRST, b"a"), (SECOND, b"b")]
]
for thread in appenders:
    thread.start()
for thread in appenders:
    thread.join()

log = (FIRST / "log").read_bytes()
assert_equal([log.count(b"a"), log.count(b"b")], [RECORD_COUNT * RECORD_BYTES] * 2)
# An older kernel would refuse mappings of a file that bypasses its cache, so it splits appends.
if KERNEL >= (6, 6):
    records = [log[start : start + RECORD_BYTES] for start in range(0, len(log), RECORD_BYTES)]
    assert_equal([index for index, record in enumerate(records) if len(set(record)) > 1], [])

# Reads follow the other mount's appends, without a `stat`.
here, there = (os.open(mount / "f", FLAGS) for mount in (FIRST, SECOND))
append(there, b"one ")
wait_for(lambda: read_asynchronously(here, 0), b"one ")
append(there, b"two ")
wait_for(lambda: os.pread(here, 100, 0), b"one two ")

# After a lock, they do so at once.
append(there, b"six ")
fcntl.flock(here, fcntl.LOCK_EX)
assert_equal(read_asynchronously(here, 8), b"six ")

# Reads see a mapping's changes, and an append keeps them. The unlock stores them.
with mmap.mmap(here, 12) as mapping:
    mapping[:3] = b"ONE"
    assert_equal(os.pread(here, 3, 0), b"ONE")
    mapping[4:7] = b"TWO"
    os.write(here, b"ten")
    mapping[8:11] = b"SIX"
    fcntl.flock(here, fcntl.LOCK_UN)
    assert_equal((SECOND / "f").read_bytes(), b"ONE TWO SIX ten")

    # The mapping follows the other mount's changes.
    with open(SECOND / "f", "r+b") as editor:
        editor.write(b"new")
    wait_for(lambda: mapping[:3], b"new")
