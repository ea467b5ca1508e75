"""Checks that a draft keeps the latest mode, whichever mount has set it.

In a bucket with versioning, a new file is a draft until it is closed.
"""

import os

from checks import FIRST, SECOND, assert_equal

for name, last_mount in [("theirs", SECOND), ("ours", FIRST)]:
    draft = os.open(FIRST / name, os.O_WRONLY | os.O_CREAT, 0o644)
    os.write(draft, b"first")

    # The second mount creates the same name while the draft is open.
    (SECOND / name).write_bytes(b"other")
    os.chmod(SECOND / name, 0o640)
    os.chmod(last_mount / name, 0o600)
    os.close(draft)

    assert_equal((SECOND / name).read_bytes(), b"first")
    assert_equal(os.stat(SECOND / name).st_mode & 0o777, 0o600)
