"""Overwrites the file `m/f` with 200 MiB, from the end to the start.

The mount cannot upload these writes as they arrive, so it has to keep them in
its temporary directory.
"""

import os

MIB = 1 << 20

file = os.open("m/f", os.O_WRONLY | os.O_TRUNC)
for index in range(200, 0, -1):
    os.pwrite(file, bytes(MIB), index * MIB)
