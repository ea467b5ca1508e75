"""Checks that memory mappings show the bytes that another mount has stored."""

import fcntl
import mmap
import os
import time

from checks import FIRST, SECOND, assert_equal

NAMES = [str(number) for number in range(40)]


def map_in_second_mount(name):
    """Maps a file's first byte for reading."""
    file = os.open(SECOND / name, os.O_RDONLY)
    return mmap.mmap(file, 1, prot=mmap.PROT_READ)


def store_in_all_files(byte):
    """Overwrites each file's first byte through the first mount."""
    for name in NAMES:
        file = os.open(FIRST / name, os.O_WRONLY)
        os.write(file, byte)
        os.close(file)


def contents(mappings):
    """Returns the distinct contents of the mappings."""
    return {mapping[:] for mapping in mappings}


for name in NAMES + ["lock"]:
    (FIRST / name).write_bytes(b"0")
mappings = [map_in_second_mount(name) for name in NAMES]
assert_equal(contents(mappings), {b"0"})

# Taking a lock refreshes the mappings at once.
store_in_all_files(b"1")
fcntl.flock(os.open(SECOND / "lock", os.O_RDONLY), fcntl.LOCK_SH)
assert_equal(contents(mappings), {b"1"})

# Without a new lock, they are refreshed soon.
store_in_all_files(b"2")
deadline = time.monotonic() + 30
while contents(mappings) != {b"2"} and time.monotonic() < deadline:
    time.sleep(0.1)
assert_equal(contents(mappings), {b"2"})
