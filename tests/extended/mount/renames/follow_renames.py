"""A thread uses an old name, another mount renames it, and the thread uses the new name."""

import contextlib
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

# This mount has an entry for the directory under its old parent, and is in another slow rename.
for path in ["old/moved", "new", "from/other", "to"]:
    os.makedirs(SECOND / path)
os.stat("old/moved")
os.rename(SECOND / "old/moved", SECOND / "new/moved")
os.stat(SECOND / "from/other")
renamer = threading.Thread(target=os.rename, args=("from/other", "to/other"))
renamer.start()
renamer.join(0.04)
os.listdir("new/moved")
renamer.join()

# A lookup in the replaced directory spends the call's only restart.
for index in range(5):
    for path in ["target", "source/below"]:
        os.makedirs(SECOND / f"{index}/{path}")
    os.listdir(str(index))
    paths = (SECOND / f"{index}/source", SECOND / f"{index}/target")
    renamer = threading.Thread(target=os.rename, args=paths)
    renamer.start()
    while renamer.is_alive():
        with contextlib.suppress(FileNotFoundError):
            os.stat(f"{index}/target/below")
