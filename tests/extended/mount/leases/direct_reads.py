"""A read with O_DIRECT sees everything that was stored before it."""

import fcntl
import mmap
import os
import threading
from pathlib import Path

from checks import FIRST, PREFIX, SECOND, assert_equal, dfs

BLOCK = 4096
buffer = mmap.mmap(-1, 2 * BLOCK)


def read(file, offset=0):
    return buffer[: os.preadv(file, [buffer], offset)]


def write(file, data, offset=0):
    os.pwrite(file, data, offset)
    os.fsync(file)


(FIRST / "f").write_bytes(b"..")
files = [os.open(mount / "f", os.O_RDWR | os.O_DIRECT) for mount in (FIRST, SECOND)]

for writer, reader in (files, files[::-1]):
    # Each mount changes another byte of one block.
    for digit in b"123":
        write(reader, bytes([digit]), 1)
        write(writer, bytes([digit]))
        assert_equal(read(reader), bytes([digit, digit]))

    # The kernel must not stop at the size that it knows, or fill up to it from its cache.
    assert_equal(read(reader, BLOCK), b"")
    write(writer, b"end", BLOCK)
    assert_equal(read(reader, BLOCK), b"end")
    os.ftruncate(writer, 2)
    assert_equal(read(reader), b"33")

# The writer need not be a mount.
local = Path(os.environ["LOCAL"]) / "more"
local.write_bytes(b"more")
assert_equal([read(file) for file in files], [b"33"] * 2)
dfs("append", local, f"{PREFIX}/f")
assert_equal([read(file) for file in files], [b"33more"] * 2)

# The older replies to other threads must not hide that the file has grown.
is_done = threading.Event()


def keep_reading():
    own_buffer = mmap.mmap(-1, BLOCK)
    while not is_done.wait(0.001):
        os.preadv(files[1], [own_buffer], 0)


threads = [threading.Thread(target=keep_reading, daemon=True) for _ in range(3)]
for thread in threads:
    thread.start()
for offset in range(BLOCK, 40 * BLOCK, BLOCK):
    write(files[0], b"end", offset)
    assert_equal(read(files[1], offset), b"end")
is_done.set()
for thread in threads:
    thread.join()

# The mount learns of a flag that fcntl has set only with the next read.
(FIRST / "g").write_bytes(b"0")
writer = os.open(SECOND / "g", os.O_WRONLY)
reader = os.open(FIRST / "g", os.O_RDONLY)
assert_equal(read(reader), b"0")
fcntl.fcntl(reader, fcntl.F_SETFL, os.O_DIRECT)
for data in (b"1", b"22", b"333"):
    write(writer, data)
    assert_equal(read(reader), data)
