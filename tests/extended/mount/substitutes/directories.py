"""Checks that a program in a vanished directory enters its successor only if its path allows it."""

import errno
import os
import subprocess
import time

from checks import DFS, FIRST, PREFIX, SECOND, as_user, assert_equal, assert_fails, dfs

BOB = 4002


def upload(path):
    target = f"{PREFIX}/{path}"
    subprocess.run([DFS, "put", "-q", "-", target], input=b"", check=True)


# In each case, one directory on the path is private when `out/logs` has returned.
private_paths = {"self": "self/out/logs", "parent": "parent/out", "top": "top"}
handles = {}
for case in [*private_paths, "open"]:
    os.mkdir(SECOND / case, 0o755)
    upload(f"{case}/out/logs/old")
    handles[case] = os.open(FIRST / case / "out/logs", os.O_RDONLY)
    dfs("rm", f"{PREFIX}/{case}/out/logs/old")
    upload(f"{case}/out/logs/pay")

for path in private_paths.values():
    os.chmod(SECOND / path, 0o700)

# Attributes are cached for a second.
time.sleep(1.1)

with as_user(BOB):
    assert_equal(os.listdir(handles.pop("open")), ["pay"])
    for handle in handles.values():
        assert_fails(errno.ESTALE, os.listdir, handle)
        assert_fails(errno.ESTALE, lambda: os.open("pay", os.O_RDONLY, dir_fd=handle))
