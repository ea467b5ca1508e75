"""Writes bytes that the mount accepts, and that a quota then refuses at `close`."""

import errno
import os

from checks import FIRST, PREFIX, SECOND, assert_fails, dfs

(FIRST / "f").touch()
dfs("quota", PREFIX, "--bytes", "10")

# Buffer a write in the first mount, and use up the quota in the second one.
# Retry if the first mount has stored its bytes too early.
while True:
    file = os.open(FIRST / "f", os.O_WRONLY | os.O_TRUNC)
    os.write(file, b"accepted")
    try:
        (SECOND / "rival").write_bytes(b"faster")
        break
    except OSError:
        os.close(file)

assert_fails(errno.EDQUOT, os.close, file)
