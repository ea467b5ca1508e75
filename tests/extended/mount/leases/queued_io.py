"""Linux sends no fsync after a queued write with O_DSYNC, and all parts of a large one at once."""

import fcntl
import os

from aio import BLOCK, READ, WRITE, random_memory, run_queue
from checks import FIRST, SECOND, assert_equal

QUEUE = 16
MIB = 1 << 20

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
