"""A thread uses an old name, another mount renames it, and the thread uses the new name."""

import errno
import itertools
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

# Nor does another mount's rename, if the mount may inspect this thread, as root may.
if os.geteuid() == 0:
    os.stat("own")
    in_other_thread(os.rename, SECOND / "own", SECOND / "foreign")
    assert_fails(errno.EEXIST, os.mkdir, "foreign")


def is_stale(call, path):
    try:
        call(path)
    except OSError as error:
        assert error.errno in (errno.ENOENT, errno.ESTALE), error
        return error.errno == errno.ESTALE
    return False


def fails_beside_own_move(top):
    """This mount knows a directory under its old parent, and is in another slow rename."""
    for path in ["old/moved", "new", "from/other", "to"]:
        os.makedirs(SECOND / top / path)
    os.stat(top / "old/moved")
    os.rename(SECOND / top / "old/moved", SECOND / top / "new/moved")
    os.stat(SECOND / top / "from/other")

    renamer = threading.Thread(target=os.rename, args=(top / "from/other", top / "to/other"))
    renamer.start()
    renamer.join(0.04)
    has_failed = is_stale(os.listdir, top / "new/moved")
    renamer.join()
    return has_failed


def fails_in_replaced_directory(top):
    """A lookup in a directory that a rename has just replaced spends the call's only restart."""
    for path in ["target", "source/below"]:
        os.makedirs(SECOND / top / path)
    os.listdir(top)

    paths = (SECOND / top / "source", SECOND / top / "target")
    renamer = threading.Thread(target=os.rename, args=paths)
    renamer.start()
    has_failed = False
    while renamer.is_alive():
        has_failed |= is_stale(os.stat, top / "target/below")
    return has_failed


# A thread that is preempted inside the kernel can still cause ESTALE. So require only a series of
# rounds without one, which takes many tries on a busy machine.
for fails in [fails_beside_own_move, fails_in_replaced_directory]:
    rounds = (fails(Path(f"{fails.__name__}-{number}")) for number in itertools.count())
    assert any(not any(itertools.islice(rounds, 4)) for _ in range(50)), fails.__name__
