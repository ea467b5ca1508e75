"""Checks that a descriptor keeps failing once a buffered write is lost."""

import errno
import os

from checks import FIRST, PREFIX, SECOND, assert_equal, assert_fails, dfs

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

assert_fails(errno.EDQUOT, os.fsync, file)

# The descriptor still fails when the quota has free space again.
(SECOND / "rival").unlink()
assert_fails(errno.EDQUOT, os.write, file, b"a")
assert_fails(errno.EDQUOT, os.write, file, b"a")
assert_fails(errno.EDQUOT, os.ftruncate, file, 0)
assert_fails(errno.EDQUOT, os.fsync, file)
assert_fails(errno.EDQUOT, os.close, file)

# A new descriptor works.
(FIRST / "f").write_bytes(b"again")
assert_equal((SECOND / "f").read_bytes(), b"again")
