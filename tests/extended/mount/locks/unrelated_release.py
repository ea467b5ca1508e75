"""The next holder of a lock file sees all earlier writes, whichever process releases the lock."""

import subprocess
import sys

from checks import FIRST, SECOND, assert_equal

# This program appends as many bytes as each line says, and keeps its file open.
WRITER = """
import os, sys
file = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT)
for line in sys.stdin:
    print(os.write(file, b"x" * int(line)), flush=True)
"""

command = [sys.executable, "-c", WRITER, FIRST / "data"]
with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as writer:
    size = 0
    # The second write is large enough to start a streaming upload.
    for length, release in [(3, ["rmdir", "lock"]), (9 << 20, ["mv", "lock", "free"])]:
        (FIRST / "lock").mkdir()
        writer.stdin.write(b"%d\n" % length)
        size += int(writer.stdout.readline())
        subprocess.run(release, cwd=FIRST, check=True)

        (SECOND / "lock").mkdir()
        assert_equal((SECOND / "data").read_bytes().count(b"x"), size)
        (SECOND / "lock").rmdir()
