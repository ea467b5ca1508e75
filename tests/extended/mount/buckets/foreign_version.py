"""Checks that Bob's draft leaves a private version alone that another machine has stored since."""

import errno
import os

from checks import SECOND, as_user, assert_equal, assert_fails

BOB = 4002

os.chmod(".", 0o1777)

for name in ["plain", "adjusted"]:
    with as_user(BOB):
        draft = os.open(name, os.O_WRONLY | os.O_CREAT)
        os.write(draft, b"forged")
        if name == "adjusted":
            os.fchmod(draft, 0o644)

    (SECOND / name).write_bytes(b"secret")
    os.chmod(SECOND / name, 0o600)

    with as_user(BOB):
        assert_fails(errno.EPERM, os.fchmod, draft, 0o666)
        assert_fails(errno.EACCES, os.fsync, draft)

    assert_equal((SECOND / name).read_bytes(), b"secret")
    assert_equal(os.stat(SECOND / name).st_mode & 0o777, 0o600)
