"""Checks that overwritten bytes do not use up a quota.

Expects a quota of 1 MiB, and a file `db` with 700,000 zero bytes.
"""

import errno
import os

from checks import FIRST, assert_fails

WRITE_BYTES = 60_000

file = os.open(FIRST / "db", os.O_RDWR)
content = bytearray(700_000)

# Together, these writes are much larger than the quota.
for round_number in range(1, 9):
    data = bytes([round_number]) * WRITE_BYTES
    for offset in range(round_number * 1000, 600_000, 100_000):
        content[offset:offset + WRITE_BYTES] = data
        os.pwrite(file, data, offset)
    os.fsync(file)

assert (FIRST / "db").read_bytes() == content

# The quota still applies to new bytes.
with open(FIRST / "more", "wb", buffering=0) as new_file:
    assert_fails(errno.EDQUOT, new_file.write, bytes(400_000))
