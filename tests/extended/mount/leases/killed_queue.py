"""Kills itself while its queued reads wait for a frozen storage node, and their thread is gone."""

import os
import signal
import sys
import threading

from aio import BLOCK, READ, random_memory, submit

file = os.open(sys.argv[1], os.O_RDONLY | os.O_DIRECT)
memory = random_memory(16 * BLOCK)
os.kill(int(sys.argv[2]), signal.SIGSTOP)


def queue_reads():
    submit(file, READ, memory)
    # The mount must see the thread in /proc, so wait for the reply to a later request.
    os.fstatvfs(file)


thread = threading.Thread(target=queue_reads)
thread.start()
thread.join()
os.kill(os.getpid(), signal.SIGKILL)
