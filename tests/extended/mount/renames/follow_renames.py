"""A thread uses an old name, another mount renames it, and the thread uses the new name."""

import errno
import os
import threading
from pathlib import Path

from checks import SECOND, assert_equal, assert_fails


def in_other_thread(call, *arguments):
    thread = threading.Thread(target=call, args=arguments)
    thread.start()
    thread.join()


def follow(old, new):
    number = os.lstat(old).st_ino
    in_other_thread(os.rename, SECOND / old, SECOND / new)
    assert_equal(os.lstat(new).st_ino, number)
    assert_fails(errno.EEXIST, os.mkdir, new)


Path("file").touch()
Path("directory").mkdir()
Path("symlink").symlink_to("nowhere")
Path("linked").touch()
os.link("linked", "link")

# From the second rename on, the kernel may still have an expired entry for the new name.
for name in ["file", "directory", "symlink", "linked"]:
    for _ in range(2):
        follow(name, f"{name}-new")
        follow(f"{name}-new", name)

# Two components of one path were renamed, but Linux restarts a call only once.
Path("directory/a").touch()
os.listdir("directory")
os.rename(SECOND / "directory/a", SECOND / "directory/b")
os.rename(SECOND / "directory", SECOND / "moved")
os.stat("moved/b")

# Linux does not restart `mkdir`. Neither a hard link nor a rename in this mount makes it fail.
os.stat("linked")
assert_fails(errno.EEXIST, os.mkdir, "link")
os.stat("file")
in_other_thread(os.rename, "file", "own")
assert_fails(errno.EEXIST, os.mkdir, "own")
