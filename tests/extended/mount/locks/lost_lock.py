"""Checks that a process that has lost its lock on `f` cannot change the file.

The process unlocks or locks again right after its session has ended, when the
mount does not know of the loss yet. Neither call may hide the loss.
"""

import errno
import fcntl
import json
import os
import subprocess


def dfs_output(*arguments):
    """Runs a `dfs-cli` command that must succeed, and returns its output."""
    return subprocess.check_output([os.environ["DFS"], *arguments])


def fails_with_eio(call, *arguments):
    """Returns true if `call(*arguments)` fails with an I/O error."""
    try:
        call(*arguments)
    except OSError as error:
        return error.errno == errno.EIO
    return False


def end_session():
    """Ends the mount's session, as an operator would."""
    last_line = dfs_output("locks", "--json").splitlines()[-1]
    session = json.loads(last_line)["session"]
    dfs_output("locks", "--yes", "--end", str(session))


def check_lost_lock(lock, unlocks):
    """Locks `f` with the function `lock`, loses the lock, and tries writes."""
    file = os.open("f", os.O_RDWR)
    lock(file, fcntl.LOCK_EX)
    end_session()

    if unlocks:
        lock(file, fcntl.LOCK_UN)
    else:
        assert fails_with_eio(lock, file, fcntl.LOCK_EX)

    assert fails_with_eio(os.write, file, b"new")
    assert fails_with_eio(os.unlink, "f")


for lock in [fcntl.flock, fcntl.lockf]:
    for unlocks in [True, False]:
        # Fork for each case, because the mount fences the whole process.
        if os.fork() == 0:
            check_lost_lock(lock, unlocks)
            os._exit(0)

        _, status = os.wait()
        assert status == 0, (lock, unlocks)
