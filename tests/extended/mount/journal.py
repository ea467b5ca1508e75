"""Writes with SQLite and with a libaio queue until the mount dies, or checks what is left.

Each acknowledged write adds a byte to the file `rows` or `blocks` in $LOCAL.
"""

import ctypes
import mmap
import os
import platform
import sqlite3
import struct
import sys
from pathlib import Path

LOCAL = Path(os.environ["LOCAL"])
BLOCK = 4096
BLOCKS = 1021
DEPTH = 16
IO_SETUP, IO_SUBMIT, IO_GETEVENTS = (206, 209, 208) if platform.machine() == "x86_64" else (0, 2, 4)


def insert_rows(log):
    database = sqlite3.connect("db", isolation_level=None)
    database.executescript("pragma journal_mode=wal; pragma synchronous=full; create table t(n, b)")
    for number in range(sys.maxsize):
        database.execute("insert into t values (?, randomblob(500))", [number])
        log.write(b".")


def write_blocks(log):
    """Write number n goes to block 37n modulo BLOCKS, and repeats n + 1."""
    Path("image").write_bytes(bytes(BLOCK * BLOCKS))
    image = os.open("image", os.O_RDWR | os.O_DIRECT | os.O_DSYNC)
    buffer = mmap.mmap(-1, BLOCK * DEPTH)
    address = ctypes.addressof(ctypes.c_char.from_buffer(buffer))
    syscall = ctypes.CDLL(None).syscall
    context = ctypes.c_void_p()
    assert syscall(IO_SETUP, DEPTH, ctypes.byref(context)) == 0

    for first in range(0, sys.maxsize, DEPTH):
        requests = []
        for slot, number in enumerate(range(first, first + DEPTH)):
            buffer[slot * BLOCK : (slot + 1) * BLOCK] = struct.pack("Q", number + 1) * (BLOCK // 8)
            offset = number * 37 % BLOCKS * BLOCK
            fields = struct.pack("16xHhIQQq16x", 1, 0, image, address + slot * BLOCK, BLOCK, offset)
            requests.append(ctypes.create_string_buffer(fields))

        pointers = (ctypes.c_void_p * DEPTH)(*map(ctypes.addressof, requests))
        events = (ctypes.c_int64 * (4 * DEPTH))()
        depth = ctypes.c_long(DEPTH)
        if syscall(IO_SUBMIT, context, depth, pointers) != DEPTH:
            return
        if syscall(IO_GETEVENTS, context, depth, depth, events, None) != DEPTH:
            return
        if events[2::4] != [BLOCK] * DEPTH:
            return
        log.write(b"." * DEPTH)


def write():
    is_child = os.fork() == 0
    with (LOCAL / ("blocks" if is_child else "rows")).open("wb", buffering=0) as log:
        try:
            (write_blocks if is_child else insert_rows)(log)
        finally:
            if not is_child:
                os.wait()


def check():
    rows, blocks = ((LOCAL / name).stat().st_size for name in ["rows", "blocks"])
    database = sqlite3.connect(LOCAL / "db")
    assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
    (found,) = database.execute("select count(*) from t").fetchone()
    assert rows <= found <= rows + 1, f"{found} rows, of which {rows} were acknowledged"

    image = (LOCAL / "image").read_bytes()
    for number in range(max(0, blocks - BLOCKS), blocks):
        block = image[number * 37 % BLOCKS * BLOCK :][:BLOCK]
        (found,) = struct.unpack_from("Q", block)
        assert block == block[:8] * (BLOCK // 8), f"the block of write {number} is torn"
        assert found - 1 in {number, number + BLOCKS}, f"write {number} of {blocks} is lost"


if __name__ == "__main__":
    {"write": write, "check": check}[sys.argv[1]]()
