"""Two mounts make the same rename in overlapping calls. One succeeds, and one gets ENOENT."""

import ctypes
import errno
import os
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from checks import FIRST, SECOND, assert_equal

ROUNDS = 8
AT_FDCWD = -100
RENAME_NOREPLACE = 1
LIBC = ctypes.CDLL(None, use_errno=True)


def prepare(kind, old, new):
    """Creates a job, and lets the second mount's kernel cache what this kind of job needs."""
    if kind == "directory":
        (FIRST / old).mkdir()
    elif kind == "symlink":
        (FIRST / old).symlink_to("nowhere")
    else:
        (FIRST / old).touch()

    if kind == "hard-link":
        os.link(FIRST / old, FIRST / f"{old}-link")
    elif kind == "replacing":
        (FIRST / new).touch()
        (SECOND / new).stat()
    elif kind == "returned":
        (SECOND / old).rename(SECOND / new)
        (FIRST / new).rename(FIRST / old)
    elif kind in ("listed", "directory"):
        os.listdir(SECOND / old.parent)


def claim(root, old, new, flags, delay):
    """Renames a job after `delay` seconds. Returns the error number, or zero, and the duration."""
    time.sleep(delay)
    start = time.monotonic()
    failed = LIBC.renameat2(AT_FDCWD, bytes(root / old), AT_FDCWD, bytes(root / new), flags)
    return ctypes.get_errno() if failed else 0, time.monotonic() - start


KINDS = "file moved no-replace directory symlink hard-link replacing returned listed".split()
with ThreadPoolExecutor(2) as pool:
    for kind in KINDS:
        (FIRST / kind / "taken").mkdir(parents=True)
        flags = RENAME_NOREPLACE if kind == "no-replace" else 0
        duration = 0

        for number in range(ROUNDS):
            old = Path(kind, f"job-{number}")
            new = Path(kind, f"taken/{number}" if kind == "moved" else f"taken-{number}")
            prepare(kind, old, new)

            # Start the second call at a different point of the first one in each round.
            delay = min(duration, 0.05) * number / ROUNDS
            calls = [(FIRST, old, new, flags, 0), (SECOND, old, new, flags, delay)]
            (first, duration), (second, _) = pool.map(lambda call: claim(*call), calls)
            assert_equal((kind, sorted([first, second])), (kind, [0, errno.ENOENT]))
