"""Checks that an open reader sees new bytes after `stat` or two seconds."""

import os
import time

from checks import FIRST, SECOND, assert_equal

(FIRST / "f").write_bytes(bytes(8192))
reader = os.open(SECOND / "f", os.O_RDWR)
writer = os.open(FIRST / "f", os.O_WRONLY)

for round_number in range(1, 9):
    # Fill the reader's cache. In the last rounds, it also has unstored writes.
    os.pread(reader, 1, 0)
    if round_number > 6:
        os.pwrite(reader, b"not stored", 5000)

    os.pwrite(writer, bytes([round_number]), 0)
    os.fsync(writer)
    if round_number > 2:
        # Reset the time, so that neither size nor time reveals the change.
        os.utime(writer, (1, 1))

    if round_number % 4 == 0:
        time.sleep(2.1)
    else:
        os.stat(SECOND / "f")
    assert_equal(os.pread(reader, 1, 0)[0], round_number)
