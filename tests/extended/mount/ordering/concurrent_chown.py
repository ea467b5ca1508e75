"""Checks that a concurrent `chown` and `chgrp` in two mounts both apply.

Only root can give files away, so the check is skipped for other users.
"""

import os
from threading import Thread

from checks import FIRST, SECOND, assert_equal

(FIRST / "f").touch()

if os.getuid() == 0:
    for number in range(1, 60):
        chgrp = Thread(target=os.chown, args=(SECOND / "f", -1, number))
        chgrp.start()
        os.chown(FIRST / "f", number, -1)
        chgrp.join()

        stat = os.fstat(os.open(FIRST / "f", os.O_RDONLY))
        assert_equal((stat.st_uid, stat.st_gid), (number, number))
