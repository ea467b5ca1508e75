"""Direct writes that wait for an invalidation leave a background slot for the read-ahead that it waits for."""

import os
import threading

from aio import BLOCK, QUEUE_MAX, WRITE, random_memory, run_queue
from checks import FIRST, SECOND

SIZE = QUEUE_MAX * BLOCK

(SECOND / "image").write_bytes(bytes(2 * SIZE))
writer = os.open(FIRST / "image", os.O_WRONLY | os.O_DIRECT)
reader = os.open(FIRST / "image", os.O_RDONLY)
done = threading.Event()


def read_ahead():
    while not done.is_set():
        os.posix_fadvise(reader, 0, 0, os.POSIX_FADV_DONTNEED)
        os.pread(reader, SIZE, SIZE)


thread = threading.Thread(target=read_ahead, daemon=True)
thread.start()
written = random_memory(SIZE)
run_queue(writer, WRITE, written)
done.set()
thread.join()
assert os.pread(reader, SIZE, 0) == written[:], "a write is missing"
