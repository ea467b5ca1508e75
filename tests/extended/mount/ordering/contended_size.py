"""Several processes use a file while another mount appends to it. None may see an older size."""

import ctypes
import multiprocessing
import os
import sys

from checks import FIRST, SECOND

APPENDS = 60
AT_EMPTY_PATH = 0x1000
AT_STATX_DONT_SYNC = 0x4000
STATX_SIZE = 0x200
LIBC = ctypes.CDLL(None)

stored_size = multiprocessing.Value("l", 0, lock=False)


def size_by_stat():
    return os.stat(SECOND / "log").st_size


def size_after_open():
    """Returns the size in the kernel's cache, at which `sendfile` and mappings end."""
    file = os.open(SECOND / "log", os.O_RDONLY)
    reply = ctypes.create_string_buffer(256)
    assert LIBC.statx(file, b"", AT_EMPTY_PATH | AT_STATX_DONT_SYNC, STATX_SIZE, reply) == 0
    os.close(file)
    return int.from_bytes(reply[40:48], sys.byteorder)


def watch(measure):
    while (expected := stored_size.value) < APPENDS:
        size = measure()
        assert size >= expected, (measure, size, expected)


(FIRST / "log").touch()
context = multiprocessing.get_context("fork")
watchers = [
    context.Process(target=watch, args=[measure], daemon=True)
    for measure in [size_by_stat, size_after_open] * 2
]
for watcher in watchers:
    watcher.start()

for _ in range(APPENDS):
    with open(FIRST / "log", "a") as log:
        log.write("x")
    stored_size.value += 1

for watcher in watchers:
    watcher.join()
    assert watcher.exitcode == 0
